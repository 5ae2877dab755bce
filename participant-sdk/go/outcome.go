package pactum

import (
	"context"
	"time"
)

// Outcome is what the gateway knows about how a transaction has ended. docs/gateway/gateway.md lists some rare values besides
// the constants below.
type Outcome string

// The usual outcomes. Pending and Unknown are not final, so ask again later.
const (
	Committed Outcome = "committed"
	Aborted   Outcome = "aborted"
	Pending   Outcome = "pending"
	Unknown   Outcome = "unknown"
)

func (o Outcome) isFinal() bool { return o != Pending && o != Unknown }

// Outcome asks whether a transaction has committed, given the receipt of an [OutcomeUnknownError]. It tries each pool
// at most once, and stops at the first final answer.
func (c *Client) Outcome(ctx context.Context, receipt string) (Outcome, error) {
	if receipt == "" {
		return Unknown, errNoReceipt
	}
	outcome, failure := Unknown, errNoPool
	for _, p := range c.pools {
		if answer, err := ask(ctx, p, receipt); err == nil {
			outcome, failure = answer, nil
		} else if failure != nil {
			failure = err
		}
		if outcome.isFinal() {
			break
		}
	}
	return outcome, failure
}

func ask(ctx context.Context, p pool, receipt string) (Outcome, error) {
	ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()

	var answer string
	conn, err := connect(ctx, p, func(conn connection) (err error) {
		answer, err = conn.text(ctx, "SELECT pactum.outcome($1)", receipt)
		return err
	})
	if err == nil {
		conn.release()
	}
	return Outcome(answer), err
}

// resolve finds out whether the transaction has committed, after the answer to its COMMIT was lost.
func (t *transaction) resolve(ctx context.Context) error {
	if t.finished == "" {
		return &OutcomeUnknownError{Cause: t.lostAnswer}
	}
	gatewayHasWaited := hasState(t.lostAnswer, "08007")
	for began := time.Now(); ; time.Sleep(200 * time.Millisecond) {
		// The error can be ignored: it comes with the outcome Unknown, after which the loop asks again.
		switch outcome, _ := t.client.Outcome(ctx, t.finished); {
		case outcome == Committed:
			return nil
		case outcome == Aborted:
			return &AbortedError{Cause: t.lostAnswer, Conflict: true}
		case outcome.isFinal() || gatewayHasWaited || time.Since(began) > cleanupTimeout:
			return &OutcomeUnknownError{Receipt: t.finished, Cause: t.lostAnswer}
		}
	}
}
