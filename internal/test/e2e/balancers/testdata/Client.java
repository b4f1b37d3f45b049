import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;

// See startClient in clients_test.go.
public class Client {
    static volatile boolean running = true;

    public static void main(String[] args) throws Exception {
        for (int i = 1; i < args.length; i++) {
            String name = "java-" + i, query = args[i];
            new Thread(() -> post(args[0], name, query)).start();
        }
        System.in.read();
        running = false;
    }

    static void post(String addr, String name, String query) {
        var client = HttpClient.newHttpClient();
        for (int n = 0; running; n++) {
            String id = name + "-" + n;
            var uri = URI.create("http://" + addr + "/rooms/" + n % 100 + "/?id=" + id + "&" + query);
            var request = HttpRequest.newBuilder(uri)
                .timeout(Duration.ofSeconds(30))
                .expectContinue(query.contains("expect"))
                .POST(HttpRequest.BodyPublishers.ofByteArray(new byte[1000]))
                .build();
            try {
                var response = client.send(request, HttpResponse.BodyHandlers.ofString());
                System.out.println(id + " " + response.statusCode() + " " + response.body().replaceAll("\\s+", " "));
            } catch (Exception e) {
                System.out.println(id + " " + e);
            }
        }
    }
}
