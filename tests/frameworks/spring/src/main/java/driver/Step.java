package driver;

import com.fasterxml.jackson.annotation.JsonInclude;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;

/** A step of a test. The suite's README describes the fields. */
@JsonInclude(JsonInclude.Include.NON_NULL)
record Step(String op, List<Step> steps, String db, Integer n, String text, String url, Integer timeout, String name,
        Integer retries, String traceparent, String isolation, String key, String request) {
    boolean hasOptions() {
        return Stream.of(timeout, name, retries, traceparent, isolation, key).anyMatch(Objects::nonNull);
    }
}
