// go run . lamp: orders an item and takes it out of stock, or does neither.
package main

import (
	"cmp"
	"fmt"
	"log"
	"os"

	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/clause"
)

type Order struct {
	ID   int64
	Item string
}

type Item struct {
	Name   string `gorm:"primaryKey"`
	Pieces int
}

func open(database string) *gorm.DB {
	port := cmp.Or(os.Getenv("GATEWAY_PORT"), "7602")
	db, err := gorm.Open(postgres.Open("postgres://me:secret@127.0.0.1:" + port + "/" + database))
	if err != nil {
		log.Fatal(err)
	}
	return db
}

func main() {
	name, orders, stock := os.Args[1], open("orders_strict"), open("stock_strict")
	err := AtomicEverywhere(orders, func(orders *gorm.DB, join Join) error {
		if err := orders.Create(&Order{Item: name}).Error; err != nil {
			return err
		}
		return join(stock, func(stock *gorm.DB) error {
			var item Item
			if err := stock.Clauses(clause.Locking{Strength: "UPDATE"}).Take(&item, "name = ?", name).Error; err != nil {
				return err
			}
			return stock.Model(&item).Update("pieces", item.Pieces-1).Error
		})
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("bought a", name)
}
