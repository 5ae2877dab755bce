package pactum.spring;

import jakarta.servlet.AsyncContext;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletRequestWrapper;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import org.jspecify.annotations.Nullable;
import org.springframework.util.Assert;
import org.springframework.web.filter.OncePerRequestFilter;
import org.springframework.web.util.ContentCachingResponseWrapper;

/**
 * Runs each request that has the header pactum-context in the calling service's transaction. Map this filter to
 * internal routes only.
 */
public final class PactumFilter extends OncePerRequestFilter {
    private final PactumTransactionManager manager;

    public PactumFilter(PactumTransactionManager manager) {
        this.manager = manager;
    }

    @Override
    protected void doFilterInternal(HttpServletRequest request, HttpServletResponse response, FilterChain chain)
            throws ServletException, IOException {
        var context = request.getHeader("pactum-context");
        if (context == null) {
            chain.doFilter(request, response);
            return;
        }
        if (!IncomingCall.isContext(context)) {
            response.sendError(HttpServletResponse.SC_BAD_REQUEST, "The header pactum-context is invalid");
            return;
        }

        var held = new HeldResponse(response);
        var call = new IncomingCall(manager, context, request.getHeader("traceparent"));
        try (call) {
            chain.doFilter(new BlockingRequest(request), held);
            if (held.getStatus() < HttpServletResponse.SC_BAD_REQUEST) {
                Assert.state(!response.isCommitted(), "The response was sent before its work was prepared");
                call.prepare();
            }
        } catch (ServletException | IOException | RuntimeException error) {
            if (call.headers().isEmpty()) {
                throw error;
            }

            // Send the error response here. If the servlet container handled the exception, it might drop the headers
            // that tell the caller to abort.
            logger.warn("The caller's transaction must abort", error);
            held.sendError(HttpServletResponse.SC_INTERNAL_SERVER_ERROR);
        }

        call.headers().forEach(response::setHeader);
        if (held.isError) {
            response.sendError(held.getStatus(), held.errorMessage);
        } else {
            held.copyBodyToResponse();
        }
    }

    /** Refuses asynchronous handlers, whose work would run outside of the transaction. */
    private static final class BlockingRequest extends HttpServletRequestWrapper {
        BlockingRequest(HttpServletRequest request) {
            super(request);
        }

        @Override
        public AsyncContext startAsync() {
            throw new IllegalStateException("An asynchronous handler cannot join its caller's transaction");
        }

        @Override
        public AsyncContext startAsync(ServletRequest request, ServletResponse response) {
            return startAsync();
        }
    }

    /** Buffers the response until Pactum's response headers are known, which is after the handler's work has ended. */
    private static final class HeldResponse extends ContentCachingResponseWrapper {
        private boolean isError;
        private @Nullable String errorMessage;

        HeldResponse(HttpServletResponse response) {
            super(response);
        }

        @Override
        public void sendError(int status) {
            sendError(status, null);
        }

        @Override
        public void sendError(int status, @Nullable String message) {
            setStatus(status);
            isError = true;
            errorMessage = message;
        }

        @Override
        public void sendRedirect(String location) {
            setStatus(SC_FOUND);
            setHeader("Location", location);
        }
    }
}
