package main

import "gorm.io/gorm"

// Join runs work in a transaction of another database, and prepares it.
type Join func(db *gorm.DB, work func(tx *gorm.DB) error) error

// AtomicEverywhere runs work in a transaction of db. It commits together with all that joins it, or nothing does.
func AtomicEverywhere(db *gorm.DB, work func(tx *gorm.DB, join Join) error) error {
	return db.Transaction(func(root *gorm.DB) error {
		var context string
		if err := root.Raw("SELECT pactum.begin()").Scan(&context).Error; err != nil {
			return err
		}
		return work(root, func(db *gorm.DB, work func(tx *gorm.DB) error) error {
			return db.Transaction(func(tx *gorm.DB) error {
				var branch string
				if err := tx.Raw("SELECT pactum.join(?)", context).Scan(&branch).Error; err != nil {
					return err
				}
				if err := root.Exec("SELECT pactum.include(?)", branch).Error; err != nil {
					return err
				}
				return work(tx)
			})
		})
	})
}
