openapi: 3.1.0
info:
  title: Pactum
  version: v1
  summary: Transactions over several databases, for applications in any language.
  description: >
    On a coordinator's address for applications, port 7600 by default. docs/reference/http.md explains the calls.
  license: {name: MIT OR Apache-2.0, identifier: MIT OR Apache-2.0}
servers:
  - url: http://127.0.0.1:7600
security:
  - {}
  - token: []
paths:
  /v1/draw:
    post:
      operationId: draw
      summary: Name a new transaction, for submit. Starts nothing.
      requestBody: {content: {application/json: {schema: {type: object, additionalProperties: false}}}}
      responses:
        "200":
          description: The name.
          content:
            application/json:
              schema:
                type: object
                required: [transaction]
                properties: {transaction: {$ref: "#/components/schemas/Transaction"}}
        default: {$ref: "#/components/responses/Error"}
  /v1/begin:
    post:
      operationId: begin
      summary: Begin a transaction.
      requestBody:
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              properties:
                name: {$ref: "#/components/schemas/Name"}
                labels: {$ref: "#/components/schemas/Labels"}
                timeout_seconds: {$ref: "#/components/schemas/Timeout"}
                request_id:
                  type: string
                  maxLength: 64
                  description: Repeated with the same id while the transaction is open, the call returns the same name.
                separate_branches:
                  type: boolean
                  description: Lets a database have several local transactions, which do not see each other's changes.
      responses:
        "200":
          description: The transaction.
          content:
            application/json:
              schema:
                type: object
                required: [transaction, context]
                properties:
                  transaction: {$ref: "#/components/schemas/Transaction"}
                  context:
                    type: string
                    description: The value of the header pactum-context, for calls to services within the transaction.
        default: {$ref: "#/components/responses/Error"}
  /v1/submit:
    post:
      operationId: submit
      summary: Run a whole transaction, whose operations are in the request.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              required: [transaction, operations]
              properties:
                transaction: {$ref: "#/components/schemas/Transaction"}
                operations:
                  type: array
                  minItems: 1
                  maxItems: 64
                  items:
                    type: object
                    additionalProperties: false
                    required: [resource, name]
                    properties:
                      resource: {$ref: "#/components/schemas/Identifier", description: The resource at which it is executed.}
                      name: {$ref: "#/components/schemas/Identifier", description: The handler's name at the participant.}
                      payload: {description: "The handler's input: a text as it is, anything else as JSON with the caller's digits. At most 64 KiB."}
                name: {$ref: "#/components/schemas/Name"}
                labels: {$ref: "#/components/schemas/Labels"}
                timeout_seconds: {$ref: "#/components/schemas/Timeout"}
                wait: {$ref: "#/components/schemas/Wait"}
                order: {$ref: "#/components/schemas/Order"}
      responses:
        "200": {$ref: "#/components/responses/Outcome"}
        "307": {$ref: "#/components/responses/Elsewhere"}
        default: {$ref: "#/components/responses/Error"}
  /v1/commit:
    post:
      operationId: commit
      summary: Commit a transaction with exactly the branches that enlisted.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              required: [transaction, enlisted]
              properties:
                transaction: {$ref: "#/components/schemas/Transaction"}
                enlisted: {$ref: "#/components/schemas/Enlisted"}
                wait: {$ref: "#/components/schemas/Wait"}
                order: {$ref: "#/components/schemas/Order"}
      responses:
        "200": {$ref: "#/components/responses/Outcome"}
        "307": {$ref: "#/components/responses/Elsewhere"}
        default: {$ref: "#/components/responses/Error"}
  /v1/abort:
    post:
      operationId: abort
      summary: Abort a transaction, unless it is decided already.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              required: [transaction]
              properties:
                transaction: {$ref: "#/components/schemas/Transaction"}
                enlisted: {$ref: "#/components/schemas/Enlisted"}
                message: {type: string, description: "The reason, for people. The first 512 bytes are kept."}
      responses:
        "200": {$ref: "#/components/responses/Outcome"}
        "307": {$ref: "#/components/responses/Elsewhere"}
        default: {$ref: "#/components/responses/Error"}
  /v1/ask:
    post:
      operationId: ask
      summary: Ask for the outcome. With the branches the answer is definite, unless the transaction is still open.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              required: [transaction]
              properties:
                transaction: {$ref: "#/components/schemas/Transaction"}
                enlisted: {$ref: "#/components/schemas/Enlisted"}
      responses:
        "200": {$ref: "#/components/responses/Outcome"}
        "307": {$ref: "#/components/responses/Elsewhere"}
        default: {$ref: "#/components/responses/Error"}
components:
  securitySchemes:
    token: {type: http, scheme: bearer, description: Needed if the coordinator has a file of identities.}
  schemas:
    Transaction:
      type: string
      description: A transaction's name. Its context is accepted, too, and the id that an SDK prints.
      examples: [0199c3d0aaaa70008000000000000001-0199c3d0bbbb70008000000000000002]
    Name: {type: string, maxLength: 64, description: "The kind of transaction, for operators."}
    Labels:
      type: object
      maxProperties: 16
      propertyNames: {maxLength: 64}
      additionalProperties: {type: string, maxLength: 256}
    Identifier: {type: string, pattern: "^[a-z0-9][a-z0-9._-]{0,63}$"}
    Timeout:
      type: number
      exclusiveMinimum: 0
      maximum: 3600
      default: 30
      description: The transaction is aborted if it is undecided after this time.
    Wait:
      type: string
      enum: [finished, decision]
      default: finished
      description: Answer when all branches have finished (at most 5 s after the decision), or when the decision is durable.
    Order:
      type: string
      enum: [bounded, unlimited, none]
      default: unlimited
      description: Branches commit in the reverse order of their begin. Each waits for the one before it up to 4 s, without a limit, or not at all.
    State:
      type: string
      enum: [pending, committed, aborted, unknown, no_record, forgotten]
    Enlisted:
      type: array
      items: {type: string}
      description: The values of all headers pactum-enlisted in the answers of the services.
  responses:
    Outcome:
      description: What is known of the transaction.
      content:
        application/json:
          schema:
            type: object
            required: [transaction, state, read_only]
            properties:
              transaction: {$ref: "#/components/schemas/Transaction"}
              state: {$ref: "#/components/schemas/State"}
              reason:
                type: object
                description: Why it aborted. There may be further kinds in future.
                required: [kind, message]
                properties: {kind: {type: string, examples: [voted_no]}, message: {type: string}}
              read_only: {type: boolean, description: "Committed, and no branch had written anything."}
              unfinished: {type: array, items: {type: string}, description: Resources whose branches had not finished yet.}
              heuristic:
                type: string
                enum: [heuristic_committed, heuristic_aborted, heuristic_mixed, heuristic_hazard]
                description: Set if branches ended against the decision.
    Elsewhere:
      description: The call could not be passed on to the coordinator that owns the transaction. Repeat it at Location.
      headers:
        Location: {description: The URL of this call at the owner., schema: {type: string}}
      content:
        application/json:
          schema: {$ref: "#/components/responses/Outcome/content/application~1json/schema"}
    Error:
      description: >
        The call failed. 400, 401, 403, 404, 409: nothing happened. 429, 503 with retry_after_ms: nothing happened, and the
        call may be repeated after that time. The reason OUTCOME_UNKNOWN, any other status, or no answer: unknown; ask, or
        repeat the call.
      headers:
        Retry-After: {description: "retry_after_ms in seconds, if it is set.", schema: {type: integer}}
      content:
        application/json:
          schema:
            type: object
            required: [error]
            properties:
              error:
                type: object
                required: [code, reason, message]
                properties:
                  code: {type: string, examples: [PACTUM-0001]}
                  reason: {type: string, examples: [INVALID_ARGUMENT]}
                  message: {type: string}
                  retry_after_ms: {type: [integer, "null"]}
