import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import net.spy.memcached.AddrUtil;
import net.spy.memcached.ConnectionFactoryBuilder;
import net.spy.memcached.ConnectionFactoryBuilder.Protocol;
import net.spy.memcached.MemcachedClient;

/** Runs commands with spymemcached; see rig/probes.go. The argument is the protocol. */
final class SpymemcachedProbe {
  private static final Map<String, MemcachedClient> CLIENTS = new HashMap<>();

  private SpymemcachedProbe() {}

  public static void main(String[] args) throws IOException, InterruptedException {
    var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    for (String line = input.readLine(); line != null; line = input.readLine()) {
      try {
        System.out.println(run(Protocol.valueOf(args[0]), line.split(" ")));
      } catch (ExecutionException | RuntimeException e) {
        System.out.println("error " + e.toString().replaceAll("\\s", " "));
      }
    }
  }

  private static String run(Protocol protocol, String[] words)
      throws IOException, InterruptedException, ExecutionException {
    String key = words[1];
    MemcachedClient client = CLIENTS.get(key);
    switch (words[0]) {
      case "open":
        var factory = new ConnectionFactoryBuilder().setProtocol(protocol).setDaemon(true);
        if (!words[3].equals("0")) {
          factory.setOpTimeout(1000 * Long.parseLong(words[3])).setMaxReconnectDelay(1);
        }
        CLIENTS.put(key, new MemcachedClient(factory.build(), AddrUtil.getAddresses(words[2])));
        return "ok " + key;
      case "set":
        int expiry = words.length > 3 ? Integer.parseInt(words[3]) : 0;
        return client.set(key, expiry, words[2]).get() ? "stored" : "error false";
      case "flush":
        return client.flush().get() ? "ok" : "error false";
      default:
        Object value = words[0].equals("get") ? client.get(key) : client.getBulk(key).get(key);
        return value == null ? "miss" : "hit " + value;
    }
  }
}
