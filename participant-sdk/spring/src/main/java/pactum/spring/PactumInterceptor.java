package pactum.spring;

import java.io.IOException;
import org.springframework.http.HttpRequest;
import org.springframework.http.client.ClientHttpRequestExecution;
import org.springframework.http.client.ClientHttpRequestInterceptor;
import org.springframework.http.client.ClientHttpResponse;

/** Passes the current transaction, if there is one, with each request of a RestClient. */
public final class PactumInterceptor implements ClientHttpRequestInterceptor {
    @Override
    public ClientHttpResponse intercept(HttpRequest request, byte[] body, ClientHttpRequestExecution execution)
            throws IOException {
        if (Resources.current() == null) {
            return execution.execute(request, body);
        }

        var call = new OutgoingCall();
        call.headers().forEach((name, value) -> {
            if (!name.equals("traceparent") || request.getHeaders().getFirst(name) == null) {
                request.getHeaders().set(name, value);
            }
        });

        ClientHttpResponse response = null;
        try {
            response = execution.execute(request, body);
            call.completed(!response.getStatusCode().isError(), response.getHeaders()::getValuesAsList);
            return response;
        } catch (IOException | RuntimeException error) {
            call.failed();
            if (response != null) {
                response.close();
            }
            throw error;
        }
    }
}
