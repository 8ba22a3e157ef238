import net.spy.memcached.AddrUtil;
import net.spy.memcached.ConnectionFactoryBuilder;
import net.spy.memcached.ConnectionFactoryBuilder.Protocol;
import net.spy.memcached.MemcachedClient;
import net.spy.memcached.auth.AuthDescriptor;
import net.spy.memcached.auth.PlainCallbackHandler;

/** Runs spymemcached with SASL. The argument is a node. */
final class SpymemcachedSasl {
  private SpymemcachedSasl() {}

  public static void main(String[] args) throws Exception {
    var login = new AuthDescriptor(new String[] {"PLAIN"}, new PlainCallbackHandler("app", "right"));
    var factory = new ConnectionFactoryBuilder().setProtocol(Protocol.BINARY).setAuthDescriptor(login)
        .setDaemon(true).setOpTimeout(10_000).setAuthWaitTime(10_000).build();
    var client = new MemcachedClient(factory, AddrUtil.getAddresses(args[0]));
    if (!client.set("app:java", 0, "value").get() || !"value".equals(client.get("app:java"))) {
      throw new AssertionError("the value was not stored");
    }
    System.out.println("ok spymemcached sasl");
  }
}
