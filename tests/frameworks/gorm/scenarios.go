// See tests/frameworks/README.txt.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"maps"
	"os"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/stdlib"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"
)

type Note struct{ ID, N int }

var (
	lines = bufio.NewScanner(os.Stdin)
	pools = map[string]*gorm.DB{"orders": open("orders"), "stock": open("stock")}
)

func open(name string) *gorm.DB {
	ping := stdlib.OptionShouldPing(func(context.Context, stdlib.ShouldPingParams) bool { return true })
	db, err := gorm.Open(postgres.New(postgres.Config{
		DSN:          "postgres://me:secret@127.0.0.1:" + os.Getenv("GATEWAY_PORT") + "/" + name + "_strict",
		OptionOpenDB: []stdlib.OptionOpenDB{ping},
	}), &gorm.Config{Logger: logger.Discard})
	if err != nil {
		log.Fatal(err)
	}
	return db
}

func block(handles map[string]*gorm.DB, join Join) (last error) {
	fmt.Println("ok")
	with := func(name string, tx *gorm.DB) map[string]*gorm.DB {
		inner := maps.Clone(handles)
		inner[name] = tx
		return inner
	}
	work := func(tx *gorm.DB, join Join) error { return block(with("orders", tx), join) }
	for lines.Scan() {
		words := append(strings.SplitN(lines.Text(), " ", 3), "", "")
		word, db, value, err := words[1], handles[words[1]], "", error(nil)
		n, _ := strconv.Atoi(words[2])
		switch words[0] {
		case "end":
			return nil
		case "raise":
			return errors.New("raised")
		case "reraise":
			return last
		case "atomic":
			err = AtomicEverywhere(pools["orders"], work)
		case "accept":
			value, err = JoinEverywhere(word, pools["orders"], work)
		case "join":
			err = join(pools["stock"], func(tx *gorm.DB) error { return block(with("stock", tx), join) })
		case "transaction", "savepoint":
			err = db.Transaction(func(tx *gorm.DB) error { return block(with(word, tx), join) })
		case "write":
			err = db.Create(&Note{N: n}).Error
		case "outside":
			err = pools[word].Create(&Note{N: n}).Error
		case "sql":
			err = db.Exec(words[2]).Error
		case "rollback":
			err = db.Rollback().Error
		case "context":
			value = Context(handles["orders"])
		case "include":
			err = Include(handles["orders"], word)
		default:
			log.Fatal("unknown command ", words[0])
		}
		if err != nil {
			last = err
			fmt.Printf("error %q\n", err)
		} else {
			fmt.Println("ok", value)
		}
	}
	return errors.New("the input has ended")
}

func main() { log.Fatal(block(pools, nil)) }
