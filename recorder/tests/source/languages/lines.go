// File operations of many kinds. See source_languages.rs for the marks.
package main

import "os"

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	file, err := os.Create("file") // => create:file
	must(err)
	_, err = file.WriteString("x") // => write:file
	must(err)
	must(file.Sync())                  // => fsync:file
	must(os.Rename("file", "renamed")) // => renamed
	done := make(chan error)
	go func() {
		done <- os.WriteFile("goroutine", []byte("x"), 0o644) // => goroutine
	}()
	must(<-done)
}
