package tasks;

import com.rabbitmq.jms.admin.RMQConnectionFactory;
import jakarta.jms.*;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import javax.net.ssl.SSLContext;

/** The test program for RabbitMQ's JMS client. See `../clients.ts` for its commands. */
public class Client {
  static final String[] URLS = System.getenv("AMQP_URLS").split(" ");
  static final long TIMEOUT_MS = 120_000;
  static Session session;
  /** A connection to the last node. */
  static Connection remote;

  public static void main(String[] arguments) {
    try {
      if (arguments[0].equals("check")) check();
      else transfer(arguments[0].equals("publish"));
    } catch (Throwable error) {
      error.printStackTrace();
      System.err.println(error);
      System.exit(1);
    }
  }

  static void check() throws Exception {
    session = connect(0).createSession();
    remote = connect(URLS.length - 1);
    queues();
    topics();
    durableSubscriptions();
    transactions();
    requestReply();
    browsing();
    deliveryDelay();
    selectors();
    remote.close();
    System.exit(0);
  }

  static void queues() throws Exception {
    var queue = session.createQueue("jms.orders");
    var manual = remote.createSession(Session.CLIENT_ACKNOWLEDGE);
    var consumer = manual.createConsumer(queue);
    send(session, queue, "a");
    expect("a", receive(consumer));
    manual.recover();
    var message = consumer.receive(TIMEOUT_MS);
    expect(true, message.getJMSRedelivered());
    message.acknowledge();
    manual.close();
    expect(null, session.createConsumer(queue).receiveNoWait());
    System.out.println("queues");
  }

  static void topics() throws Exception {
    var topic = session.createTopic("news.sport");
    var received = new CompletableFuture<Message>();
    remote.createSession().createConsumer(topic).setMessageListener(received::complete);
    var wildcard = session.createConsumer(session.createTopic("news.*"));
    send(session, topic, "a");
    expect("a", received.get(TIMEOUT_MS, TimeUnit.MILLISECONDS).getBody(String.class));
    expect("a", receive(wildcard));
    System.out.println("topics");
  }

  static void durableSubscriptions() throws Exception {
    var topic = session.createTopic("prices");
    try (var connection = connect(1)) {
      connection.createSession().createDurableSubscriber(topic, "jms.subscription");
    }
    send(session, topic, "a");
    try (var subscriber = session.createDurableSubscriber(topic, "jms.subscription")) {
      expect("a", receive(subscriber));
    }
    session.unsubscribe("jms.subscription");
    expect(null, session.createDurableSubscriber(topic, "jms.subscription").receiveNoWait());
    System.out.println("durable subscriptions");
  }

  static void transactions() throws Exception {
    var input = session.createQueue("jms.input");
    var output = session.createQueue("jms.output");
    send(session, input, "a");
    try (var transacted = remote.createSession(true, Session.SESSION_TRANSACTED)) {
      var consumer = transacted.createConsumer(input);
      send(transacted, output, receive(consumer) + " rolled back");
      transacted.rollback();
      send(transacted, output, receive(consumer) + " committed");
      transacted.commit();
    }
    expect("a committed", receive(session.createConsumer(output)));
    expect(null, session.createConsumer(input).receiveNoWait());
    System.out.println("transacted sessions");
  }

  static void requestReply() throws Exception {
    var queue = session.createQueue("jms.requests");
    var request = session.createTextMessage("ping");
    request.setJMSReplyTo(session.createTemporaryQueue());
    var replies = session.createConsumer(request.getJMSReplyTo());
    session.createProducer(queue).send(request);
    var responder = remote.createSession();
    send(responder, responder.createConsumer(queue).receive(TIMEOUT_MS).getJMSReplyTo(), "pong");
    expect("pong", receive(replies));
    System.out.println("request-reply");
  }

  static void browsing() throws Exception {
    var transacted = remote.createSession(true, Session.SESSION_TRANSACTED);
    var queue = transacted.createQueue("jms.browsed");
    for (var text : List.of("a", "b", "c")) send(transacted, queue, text);
    transacted.commit();
    expect(List.of("a", "b", "c"), browse(session.createBrowser(queue)));
    expect(List.of("b"), browse(session.createBrowser(queue, "text = 'b'")));
    expect("a", receive(session.createConsumer(queue)));
    System.out.println("browsing");
  }

  static void deliveryDelay() throws Exception {
    var queue = session.createQueue("jms.delayed");
    var producer = session.createProducer(queue);
    for (long delayMs : new long[] {3_600_000, 100}) {
      producer.setDeliveryDelay(delayMs);
      producer.send(session.createTextMessage(delayMs + " ms"));
    }
    expect("100 ms", receive(session.createConsumer(queue)));
    System.out.println("delivery delay");
  }

  /** The client itself refuses selectors on queues. Those on topics need an exchange type from a RabbitMQ plugin. */
  static void selectors() {
    expectFailure("UnsupportedOperationException", () -> session.createConsumer(session.createQueue("jms.orders"), "text = 'a'"));
    expectFailure("unknown exchange type 'x-jms-topic'", () -> session.createConsumer(session.createTopic("prices"), "text = 'a'"));
    System.out.println("refused selectors");
  }

  /** Publishes or consumes in transactions, and connects to the next node after a failure. */
  static void transfer(boolean isPublisher) throws Exception {
    for (int attempt = 0, number = 0; ; attempt++, Thread.sleep(100)) {
      try (var connection = connect(attempt)) {
        var transacted = connection.createSession(true, Session.SESSION_TRANSACTED);
        var queue = transacted.createQueue("jms.numbers");
        for (; isPublisher; Thread.sleep(100)) {
          send(transacted, queue, String.valueOf(++number));
          transacted.commit();
          System.out.println(number);
        }
        for (var consumer = transacted.createConsumer(queue); ; transacted.commit()) System.out.println(receive(consumer));
      } catch (JMSException | RuntimeException error) {
        System.err.println(error);
      }
    }
  }

  static Connection connect(int node) throws Exception {
    var factory = new RMQConnectionFactory();
    factory.setUri(URLS[node % URLS.length]);
    if (factory.isSsl()) factory.useSslProtocol(SSLContext.getDefault());
    // Otherwise a responder declares the requester's exclusive queue.
    factory.setDeclareReplyToDestination(false);
    var connection = factory.createConnection();
    connection.start();
    return connection;
  }

  static void send(Session sender, Destination destination, String text) throws JMSException {
    var message = sender.createTextMessage(text);
    message.setStringProperty("text", text);
    try (var producer = sender.createProducer(destination)) {
      producer.send(message);
    }
  }

  static String receive(MessageConsumer consumer) throws JMSException {
    return consumer.receive(TIMEOUT_MS).getBody(String.class);
  }

  static List<String> browse(QueueBrowser browser) throws JMSException {
    var texts = new ArrayList<String>();
    for (var messages = browser.getEnumeration(); messages.hasMoreElements(); ) texts.add(((TextMessage) messages.nextElement()).getText());
    return texts;
  }

  static void expect(Object expected, Object actual) {
    if (!Objects.equals(expected, actual)) throw new AssertionError("expected " + expected + ", but got " + actual);
  }

  static void expectFailure(String text, Callable<?> action) {
    try {
      action.call();
    } catch (Exception error) {
      for (Throwable cause = error; cause != null; cause = cause.getCause()) if (cause.toString().contains(text)) return;
      throw new AssertionError("expected " + text, error);
    }
    throw new AssertionError("expected " + text + ", but the call succeeded");
  }
}
