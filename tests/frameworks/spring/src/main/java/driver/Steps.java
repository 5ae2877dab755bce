package driver;

import java.net.http.HttpClient;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.stream.IntStream;
import org.springframework.context.ApplicationContext;
import org.springframework.http.MediaType;
import org.springframework.http.client.JdkClientHttpRequestFactory;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestClient;
import pactum.spring.IdempotencyKey;
import pactum.spring.OutcomeUnknownException;
import pactum.spring.PactumInterceptor;
import pactum.spring.PactumTemplate;
import pactum.spring.PactumTransactionManager;

/**
 * The HTTP endpoints of the Spring test service. A test posts a list of steps, which are JSON instructions such as
 * "insert a row". This class runs the steps that the test services of all languages support, and passes the others to
 * {@link Hazards}.
 */
@RestController
class Steps {
    private final RestClient plain = RestClient.builder().requestFactory(new JdkClientHttpRequestFactory(
            HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build())).build();
    private final RestClient services = plain.mutate().requestInterceptor(new PactumInterceptor()).build();
    private final ApplicationContext beans;
    private final Methods methods;
    private final PactumTemplate pactum;
    private final Databases databases;
    private final Hazards hazards;

    Steps(ApplicationContext beans, Methods methods, PactumTemplate pactum, Databases databases, Hazards hazards) {
        this.beans = beans;
        this.methods = methods;
        this.pactum = pactum;
        this.databases = databases;
        this.hazards = hazards;
    }

    @PostMapping("/run")
    Map<String, Object> run(@RequestBody List<Step> steps) {
        var notes = new ArrayList<String>();
        try {
            runAll(steps, notes);
            return Map.of("notes", notes);
        } catch (OutcomeUnknownException error) {
            return Map.of("notes", notes, "error", describe(error), "receipt", error.getReceipt());
        } catch (RuntimeException error) {
            return Map.of("notes", notes, "error", describe(error));
        }
    }

    @PostMapping("/join")
    Map<String, Object> join(@RequestBody List<Step> steps) {
        var notes = new ArrayList<String>();
        runAll(steps, notes);
        return Map.of("notes", notes);
    }

    @PostMapping("/join/async")
    Callable<Map<String, Object>> joinLater(@RequestBody List<Step> steps) {
        return () -> join(steps);
    }

    private void runAll(List<Step> steps, List<String> notes) {
        steps.forEach(step -> runOne(step, notes));
    }

    private void runOne(Step step, List<String> notes) {
        Runnable inner = () -> runAll(step.steps(), notes);
        switch (step.op()) {
            case "atomic" -> atomic(step, inner, notes);
            case "transaction", "once" -> methods.required(inner);
            case "helper" -> {
                if (step.readOnly() == null) {
                    methods.required(inner);
                } else {
                    methods.readOnly(inner);
                }
            }
            case "plain" -> databases.withOtherManager(step.db(), inner);
            case "together" -> together(step, notes);
            case "write" -> databases.write(step.db(), step.n());
            case "sql" -> databases.jdbc(step.db()).execute(step.text());
            case "note" -> notes.add(step.text());
            case "raise" -> throw new IllegalStateException("raised");
            case "try" -> {
                try {
                    inner.run();
                } catch (RuntimeException error) {
                    notes.add("caught " + describe(error));
                }
            }
            case "hook" -> beans.publishEvent(new Methods.Hook(inner));
            case "visit" -> plain.get().uri(step.url()).retrieve().toBodilessEntity();
            case "call" -> services.post().uri(step.url()).contentType(MediaType.APPLICATION_JSON)
                    .body(step.steps()).retrieve().toBodilessEntity();
            case "outcome" -> notes.add(beans.getBean(PactumTransactionManager.class).outcome(step.text()));
            case "repeat" -> IntStream.range(0, step.n()).forEach(count -> inner.run());
            case "by_hand" -> databases.byHand(step.steps().get(0).text(), step.steps().get(1).text());
            default -> hazards.run(step, inner, notes);
        }
    }

    private void together(Step step, List<String> notes) {
        var tasks = Collections.nCopies(step.n() == null ? 1 : step.n(), step.steps()).stream().flatMap(List::stream)
                .map(each -> CompletableFuture.runAsync(() -> runOne(each, notes), task -> new Thread(task).start()));
        CompletableFuture.allOf(tasks.toArray(CompletableFuture<?>[]::new)).join();
    }

    private void atomic(Step step, Runnable inner, List<String> notes) {
        if (step.key() != null) {
            var key = new IdempotencyKey(databases.pool("orders"), "test", step.key(), step.request());
            notes.add(template(step).execute(key, String.class, () -> {
                inner.run();
                return step.text();
            }));
        } else if (step.hasOptions()) {
            template(step).run(inner);
        } else if (TransactionSynchronizationManager.isActualTransactionActive()) {
            databases.detachEntities();
            methods.nested(inner);
        } else {
            methods.repeated(inner);
        }
    }

    private PactumTemplate template(Step step) {
        var template = step.timeout() == null ? pactum : pactum.withTimeout(step.timeout());
        template = step.name() == null ? template : template.withName(step.name());
        template = step.retries() == null ? template : template.withRetries(step.retries());
        template = step.traceparent() == null ? template : template.withTraceparent(step.traceparent());
        template = step.readOnly() == null ? template : template.withReadOnly();
        template = step.withoutWaitingRule() == null ? template : template.withoutWaitingRule();
        template = step.separateBranches() == null ? template : template.withSeparateBranches();
        return step.isolation() == null ? template : template.withIsolation(Isolation.SERIALIZABLE);
    }

    private static String describe(Throwable error) {
        return error + (error.getCause() == null ? "" : "; " + describe(error.getCause()));
    }
}
