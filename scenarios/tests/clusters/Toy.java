import java.io.IOException;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.ArrayList;
import java.util.List;

/** The server of toy.c for a set, with a thread per request. With an argument, it never syncs. */
public class Toy {
    private static final int LIST = 0;
    private static final List<Integer> NUMBERS = new ArrayList<>();

    public static void main(String[] args) throws IOException {
        Path path = Path.of("/data/log");
        FileChannel log = FileChannel.open(path, StandardOpenOption.CREATE, StandardOpenOption.APPEND);
        FileChannel.open(path.getParent()).force(true);
        ByteBuffer stored = ByteBuffer.wrap(Files.readAllBytes(path)).order(ByteOrder.LITTLE_ENDIAN);
        while (stored.hasRemaining()) {
            NUMBERS.add(stored.getInt());
        }
        try (ServerSocket listener = new ServerSocket(7000)) {
            while (true) {
                Socket link = listener.accept();
                new Thread(() -> serve(link, log, args.length == 0)).start();
            }
        }
    }

    private static synchronized void serve(Socket link, FileChannel log, boolean syncs) {
        try (link) {
            ByteBuffer request = ByteBuffer.wrap(link.getInputStream().readNBytes(4));
            int number = request.order(ByteOrder.LITTLE_ENDIAN).getInt(0);
            if (number != LIST) {
                log.write(request);
                if (syncs) {
                    log.force(false);
                }
                NUMBERS.add(number);
            }
            link.getOutputStream().write(((number == LIST ? NUMBERS.toString() : "done") + "\n").getBytes());
        } catch (IOException error) {
            error.printStackTrace();
        }
    }
}
