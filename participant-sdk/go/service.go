package pactum

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strings"
)

const (
	contextHeader  = "pactum-context"
	enlistedHeader = "pactum-enlisted"
	abortedHeader  = "pactum-aborted"
	traceHeader    = "traceparent"
)

// Reply is the response of a called service, in a form that is independent of the transport.
type Reply struct {
	Header http.Header
	// Refused means that the service has reported an error, as with an HTTP status of 400 or more.
	Refused bool
}

// Call lets a called service take part in the transaction in ctx. Use it for transports other than [Transport]. It adds
// Pactum's headers to request, and then runs send. The function send must return an error only if no response has
// arrived.
func Call(ctx context.Context, request http.Header, send func() (Reply, error)) error {
	b := blockOf(ctx)
	if b == nil {
		return ErrNoBlock
	}
	isPassedOn, err := b.startCall(ctx, request)
	if err != nil {
		return err
	}
	if !isPassedOn {
		_, err := send()
		return err
	}
	return b.endCall(send())
}

func (b *block) startCall(ctx context.Context, request http.Header) (isPassedOn bool, err error) {
	t := b.transaction
	t.mu.Lock()
	defer t.mu.Unlock()

	if err := b.refusal(); err != nil {
		return false, err
	}
	// The context comes from a database. In tests without a gateway there is none, so the call passes nothing on.
	if t.id == "" && len(t.branches) == 0 && (len(t.client.pools) > 0 || !t.mayBypass) {
		err = t.enterFirst(ctx)
	}
	if t.id == "" {
		return false, err
	}
	if err := t.share(ctx); err != nil {
		return false, err
	}
	b.unfinished++
	b.countStep()

	request.Set(contextHeader, t.contextText())
	if request.Get(traceHeader) == "" && t.traceparent != "" {
		request.Set(traceHeader, t.traceparent)
	}
	return true, nil
}

func (b *block) endCall(reply Reply, err error) error {
	t := b.transaction
	t.mu.Lock()
	defer t.mu.Unlock()

	b.unfinished--
	t.requireTurns(nil)

	aborted := reply.Header.Get(abortedHeader)
	switch {
	case t.outermost.hasEnded:
		return ErrBlockEnded
	case aborted != "":
		t.abortSent = cmp.Or(t.abortSent, aborted)
		kind, _, _ := strings.Cut(aborted, ";")
		cause := fmt.Errorf("a called service answered %q", aborted)
		return t.fail(&AbortedError{Cause: cause, Conflict: kind == "conflict"})
	case err != nil:
		return err
	case reply.Header.Get(enlistedHeader) != "":
		b.hasEnlisted = true
		t.enlisted = append(t.enlisted, reply.Header.Values(enlistedHeader)...)
	case !reply.Refused:
		return t.fail(errNotJoined)
	}
	return nil
}

// Join runs work once in a caller's transaction, for transports other than [Client.Middleware]. It adds Pactum's
// headers to response. Send these headers to the caller even if Join returns an error, and respond only after Join has
// returned.
func (c *Client) Join(
	ctx context.Context, request, response http.Header, work func(context.Context) error, options ...Option,
) (err error) {
	if InBlock(ctx) {
		return errNestedJoin
	}
	t := &transaction{client: c, settings: c.settings(ctx, options), isJoined: true}
	t.traceparent = cmp.Or(t.traceparent, request.Get(traceHeader))
	// A real context needs a real transaction, whatever the switch for tests says.
	t.hasCaller = t.adopt(strings.Join(request.Values(contextHeader), ",")) == nil
	if t.mayBypass = !t.hasCaller; t.mayBypass && !isWithoutGateway.Load() {
		return ErrInvalidContext
	}

	// Set the abort headers in a deferred function, so that the caller learns of a conflict even if the handler panics.
	defer func() {
		aborted := t.abortSent
		if aborted == "" && t.hadConflict(err) {
			aborted = "conflict; a deadlock or a serialization failure"
		}
		if aborted != "" {
			response.Set(abortedHeader, aborted)
			response.Set(enlistedHeader, "too-many")
		}
	}()
	if err = t.run(ctx, work); err == nil {
		response.Set(enlistedHeader, t.finished)
	}
	return err
}
