// A check for `afterimage test --server`. Replace `check` with your own rules.
package main

import (
	"bufio"
	"fmt"
	"os"
	"strings"
)

func check(directory string, acks []string) error {
	for _, name := range acks {
		text, err := os.ReadFile(directory + "/" + name)
		if err != nil {
			return err
		}
		if string(text) != name {
			return fmt.Errorf("%s is damaged", name)
		}
	}
	return nil
}

func main() {
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		directory, acks, _ := strings.Cut(input.Text(), "\t")
		text, err := os.ReadFile(acks)
		if lines := strings.Split(string(text), "\n"); err == nil {
			err = check(directory, lines[:len(lines)-1])
		}
		if err == nil {
			fmt.Println("ok")
		} else {
			fmt.Println(strings.ReplaceAll(err.Error(), "\n", " "))
		}
	}
}
