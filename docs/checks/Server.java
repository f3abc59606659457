// A check for `afterimage test --server`. Replace `check` with your own rules.
import java.io.*;
import java.nio.file.*;
import java.util.List;

public class Server {
    static void check(Path directory, List<String> acks) throws Exception {
        for (String name : acks) {
            if (!Files.readString(directory.resolve(name)).equals(name)) {
                throw new Exception(name + " is damaged");
            }
        }
    }

    public static void main(String[] args) throws IOException {
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] paths = line.split("\t");
            try {
                check(Path.of(paths[0]), Files.readAllLines(Path.of(paths[1])));
                System.out.println("ok");
            } catch (Exception | AssertionError error) {
                System.out.println(error.toString().replaceAll("\\R", " "));
            }
        }
    }
}
