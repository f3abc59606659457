// File operations of many kinds. See source_languages.rs for the marks.
import java.io.FileOutputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;

public class Lines {
    static void inner(FileOutputStream out) throws IOException {
        out.write(1); // => write:hot
    }

    static void outer(FileOutputStream out, FileOutputStream other) throws IOException {
        inner(out);
        other.write(2); // => write:other
    }

    static void hot() throws IOException {
        var out = new FileOutputStream("hot"); // => create:hot
        var other = new FileOutputStream("other"); // => create:other
        var nowhere = new FileOutputStream("/dev/null");
        // The calls are interpreted at first, then compiled and inlined.
        for (int n = 0; n < 20000; n++) {
            boolean recorded = n % 1000 == 0;
            outer(recorded ? out : nowhere, recorded ? other : nowhere);
        }
        out.getFD().sync(); // => fsync:hot
    }

    public static void main(String[] arguments) throws Exception {
        Files.writeString(Path.of("file"), "x"); // => file
        Files.move(Path.of("file"), Path.of("renamed")); // => renamed
        var thread = new Thread(() -> {
            new java.io.File("thread").mkdir(); // => thread
        });
        thread.start();
        thread.join();
        hot();
    }
}
