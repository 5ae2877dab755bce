package pactum.spring;

import org.springframework.dao.NonTransientDataAccessException;

/** The idempotency key was used for another request. */
public final class KeyReusedException extends NonTransientDataAccessException {
    private static final long serialVersionUID = 1;

    KeyReusedException(Throwable cause) {
        super("The idempotency key was used for another request", cause);
    }
}
