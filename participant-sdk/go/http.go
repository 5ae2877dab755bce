package pactum

import (
	"bytes"
	"cmp"
	"context"
	"log/slog"
	"maps"
	"net/http"
)

// Transport is an http.RoundTripper that lets the called service join the transaction in the request's context.
// Outside of a block it changes nothing.
type Transport struct {
	// Base sends the requests. The default is http.DefaultTransport.
	Base http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (t Transport) RoundTrip(request *http.Request) (*http.Response, error) {
	ctx, base := request.Context(), cmp.Or(t.Base, http.DefaultTransport)
	b, err := binding{}.route(ctx)
	if err == nil && b == nil {
		return base.RoundTrip(request)
	}
	if err == nil && request.Response != nil {
		err = b.transaction.lockAndFail(errRedirect)
	}

	var response *http.Response
	unclosed := request.Body
	if err == nil {
		request = request.Clone(ctx)
		err = Call(ctx, request.Header, func() (_ Reply, err error) {
			unclosed = nil
			if response, err = base.RoundTrip(request); err != nil {
				return Reply{}, err
			}
			unclosed = response.Body
			return Reply{response.Header, response.StatusCode >= http.StatusBadRequest}, nil
		})
	}

	if err == nil {
		return response, nil
	}
	if unclosed != nil {
		unclosed.Close()
	}
	return nil, err
}

// Middleware runs a handler in its caller's transaction, and answers 400 to a request that names no transaction. It
// holds the response back until the handler's database work is prepared for the commit. If the handler's status is 400
// or more, the work is rolled back.
func (c *Client) Middleware(options ...Option) func(http.Handler) http.Handler {
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			held := &heldResponse{header: w.Header().Clone()}
			err := c.Join(r.Context(), r.Header, w.Header(), func(ctx context.Context) error {
				next.ServeHTTP(held, r.WithContext(ctx))
				if held.status >= http.StatusBadRequest {
					return errRollback
				}
				return nil
			}, options...)

			switch err {
			case nil, errRollback:
				held.sendTo(w)
			case ErrInvalidContext:
				http.Error(w, err.Error(), http.StatusBadRequest)
			default:
				slog.ErrorContext(r.Context(), "pactum: the request's work was not prepared", "error", err)
				http.Error(w, "the transaction has aborted", http.StatusInternalServerError)
			}
		})
	}
}

// heldResponse buffers a handler's response. It has no Flush, Hijack or Unwrap, so that the handler cannot respond
// before its work is prepared.
type heldResponse struct {
	header http.Header
	status int
	body   bytes.Buffer
}

func (h *heldResponse) Header() http.Header { return h.header }

func (h *heldResponse) WriteHeader(status int) {
	if h.status == 0 && status >= http.StatusOK {
		h.status = status
	}
}

func (h *heldResponse) Write(data []byte) (int, error) {
	h.WriteHeader(http.StatusOK)
	return h.body.Write(data)
}

func (h *heldResponse) sendTo(w http.ResponseWriter) {
	// Drop any pactum-enlisted header that the handler has set, for example by copying another service's response. That
	// header lists a service's branches, and would overwrite the list that Join has set.
	h.header.Del(enlistedHeader)
	maps.Copy(w.Header(), h.header)
	w.WriteHeader(cmp.Or(h.status, http.StatusOK))
	h.body.WriteTo(w)
}
