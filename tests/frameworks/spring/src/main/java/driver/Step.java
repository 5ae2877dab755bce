package driver;

import com.fasterxml.jackson.annotation.JsonInclude;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;

/**
 * One instruction that a test sends to this web service as JSON, such as "insert a row". tests/frameworks/README.md
 * describes the fields.
 */
@JsonInclude(JsonInclude.Include.NON_NULL)
record Step(String op, List<Step> steps, String db, Integer n, String text, String url, Integer timeout, String name,
        Integer retries, String traceparent, String isolation, String key, String request, Boolean readOnly,
        Boolean withoutWaitingRule, Boolean separateBranches) {
    boolean hasOptions() {
        return Stream.of(timeout, name, retries, traceparent, isolation, key, readOnly, withoutWaitingRule,
                separateBranches).anyMatch(Objects::nonNull);
    }
}
