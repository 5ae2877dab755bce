package driver;

import org.springframework.dao.ConcurrencyFailureException;
import org.springframework.resilience.annotation.Retryable;
import org.springframework.stereotype.Component;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.event.TransactionalEventListener;
import pactum.spring.PactumTransactionManager;

/**
 * Methods with Spring's transaction annotations. Each runs the work that it is given, so that a test can run any code
 * under any of these annotations.
 */
@Component
class Methods {
    record Hook(Runnable work) {}

    @Retryable(includes = ConcurrencyFailureException.class, maxRetries = 10, delay = 20, jitter = 20)
    @Transactional
    public void repeated(Runnable work) {
        work.run();
    }

    @Transactional
    public void required(Runnable work) {
        work.run();
    }

    @Transactional(propagation = Propagation.NESTED)
    public void nested(Runnable work) {
        work.run();
    }

    @Transactional(propagation = Propagation.REQUIRES_NEW)
    public void requiresNew(Runnable work) {
        work.run();
    }

    @Transactional(propagation = Propagation.NOT_SUPPORTED)
    public void notSupported(Runnable work) {
        work.run();
    }

    @Transactional(readOnly = true)
    public void readOnly(Runnable work) {
        work.run();
    }

    @Transactional(label = PactumTransactionManager.WITHOUT_WAITING_RULE)
    public void withoutWaitingRule(Runnable work) {
        work.run();
    }

    @Transactional(label = PactumTransactionManager.GLOBAL)
    public void declared(Runnable work) {
        work.run();
    }

    @Transactional(isolation = Isolation.SERIALIZABLE, timeout = 600)
    public void serializable(Runnable work) {
        work.run();
    }

    @TransactionalEventListener
    public void afterCommit(Hook hook) {
        hook.work().run();
    }
}
