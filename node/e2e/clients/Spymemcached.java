import java.util.List;
import java.util.Map;
import net.spy.memcached.AddrUtil;
import net.spy.memcached.CASResponse;
import net.spy.memcached.ConnectionFactoryBuilder;
import net.spy.memcached.ConnectionFactoryBuilder.Protocol;
import net.spy.memcached.MemcachedClient;

/** Runs spymemcached in both protocols. It writes through the first node and reads through all of them. */
final class Spymemcached {
  private Spymemcached() {}

  public static void main(String[] servers) throws Exception {
    for (Protocol protocol : Protocol.values()) {
      var factory = new ConnectionFactoryBuilder().setProtocol(protocol).setDaemon(true).setOpTimeout(10_000).build();
      var writer = new MemcachedClient(factory, AddrUtil.getAddresses(servers[0]));
      var reader = new MemcachedClient(factory, AddrUtil.getAddresses(List.of(servers)));
      check("java-" + protocol, writer, reader);
      System.out.println("ok spymemcached " + protocol);
    }
  }

  private static void check(String key, MemcachedClient writer, MemcachedClient reader) throws Exception {
    Map<String, Object> values = Map.of(key + "-text", "\0\r\nEND\r\n".repeat(10_000), key + "-number", 7L);
    // The client turns sets that queue up into quiet ones.
    for (int i = 0; i < 50; i++) {
      writer.set(key + "-number", 0, (long) i);
    }
    for (var entry : values.entrySet()) {
      expect(writer.set(entry.getKey(), 100, entry.getValue()).get(), true);
    }
    expect(reader.getBulk(key + "-text", key + "-number", "missing"), values);
    expect(List.of(writer.incr(key, 1, 41L), reader.incr(key, 2), writer.decr(key, 1)), List.of(41L, 43L, 42L));
    long token = reader.gets(key).getCas();
    expect(reader.cas(key, token, "new"), CASResponse.OK);
    expect(writer.cas(key, token, "lost"), CASResponse.EXISTS);
    expect(reader.add(key, 0, "lost").get(), false);
    expect(reader.append(key, "er").get() && reader.touch(key, 100).get(), true);
    expect(writer.get(key), "newer");
    expect(writer.delete(key).get() && reader.get(key) == null, true);
  }

  private static void expect(Object got, Object want) {
    if (!want.equals(got)) {
      throw new AssertionError("got " + got + ", want " + want);
    }
  }
}
