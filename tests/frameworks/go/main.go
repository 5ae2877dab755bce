// The driver for Go: a small web service that uses Pactum's Go package. A test sends it steps, which are JSON
// instructions such as "insert a row", and the driver runs them. ../README.md describes the requests and the steps.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"strconv"
	"strings"

	"pactum.invalid/pactum"
)

var (
	client pactum.Client
	// Both maps have an entry for each database. The entries of handles are wrapped by Pactum's Go package. Those of
	// pools are the plain connection pools, which the benchmark uses for comparison.
	handles, pools = map[string]database{}, map[string]database{}
)

func main() {
	if os.Getenv("WITHOUT_GATEWAY") != "" {
		pactum.WithoutGateway()
	}
	for pool := range strings.FieldsSeq(os.Getenv("POOLS")) {
		fields := strings.Split(pool, ":")
		handles[fields[0]], pools[fields[0]] = open(os.Args[1], fields[1], must(strconv.Atoi(fields[2])))
	}

	http.HandleFunc("POST /run", func(w http.ResponseWriter, r *http.Request) {
		notes, err := serve(r)
		answer := map[string]any{"notes": notes}
		if err != nil {
			answer["error"] = fmt.Sprintf("%T: %v", err, err)
		}
		var unknown *pactum.OutcomeUnknownError
		if errors.As(err, &unknown) {
			answer["receipt"] = unknown.Receipt
		}
		json.NewEncoder(w).Encode(answer)
	})
	service := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, err := serve(r); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		} else {
			fmt.Fprint(w, "{}")
		}
	})
	http.Handle("POST /join", client.Middleware()(service))
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil))
}

func serve(r *http.Request) ([]string, error) {
	var steps []json.RawMessage
	if err := json.NewDecoder(r.Body).Decode(&steps); err != nil {
		return nil, err
	}
	p := program{&request{outer: r.Context()}, handles}
	err := p.run(r.Context(), steps)
	return p.notes, err
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
