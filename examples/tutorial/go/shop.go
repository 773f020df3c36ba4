// shop.go

package main

import (
	"fmt"
	"os"
	"strings"
	"time"
)

type Order struct {
	Items []string `json:"items"`
	Total int      `json:"total"`
}

func reserve(order Order) error {
	fmt.Println("reserving", strings.Join(order.Items, ", "))
	return nil
}

func charge(order Order, key string) (string, error) {
	fmt.Println("charging", order.Total, "with the key", key)
	if os.Getenv("CRASH") != "" {
		os.Exit(1)
	}
	return fmt.Sprint("paid ", order.Total), nil
}

func bookParcel(item string) error {
	fmt.Println("booking", item)
	time.Sleep(500 * time.Millisecond)
	fmt.Println("booked", item)
	return nil
}

func checkFraud(order Order) error {
	fmt.Println("checking an order of", order.Total, "for fraud")
	return nil
}
