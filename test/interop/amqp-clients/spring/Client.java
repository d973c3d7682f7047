package tasks;

import java.net.URI;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import javax.net.ssl.SSLContext;
import org.springframework.amqp.AmqpException;
import org.springframework.amqp.AmqpRejectAndDontRequeueException;
import org.springframework.amqp.core.*;
import org.springframework.amqp.rabbit.connection.*;
import org.springframework.amqp.rabbit.core.*;
import org.springframework.amqp.rabbit.listener.*;

/** The test program for Spring AMQP. See `../clients.ts` for its commands. */
public class Client {
  static final List<String> URLS = List.of(System.getenv("AMQP_URLS").split(" "));
  static final long TIMEOUT_MS = 120_000;
  static CachingConnectionFactory factory;
  /** Connects to the last node, and has no confirms, because they exclude transactions. */
  static CachingConnectionFactory remote;
  static RabbitAdmin admin;
  static RabbitTemplate template;

  public static void main(String[] arguments) {
    try {
      factory = factoryOf(URLS);
      factory.setPublisherConfirmType(CachingConnectionFactory.ConfirmType.CORRELATED);
      factory.setPublisherReturns(true);
      remote = factoryOf(URLS.subList(URLS.size() - 1, URLS.size()));
      admin = new RabbitAdmin(factory);
      template = new RabbitTemplate(factory);
      switch (arguments[0]) {
        case "publish" -> publish();
        case "work" -> listen(new SimpleMessageListenerContainer(factory), declare("numbers"), message -> System.out.println(textOf(message)));
        default -> check();
      }
    } catch (Throwable error) {
      error.printStackTrace();
      System.err.println(error);
      System.exit(1);
    }
  }

  static void check() throws Exception {
    administration();
    confirmsAndReturns();
    container(new SimpleMessageListenerContainer(remote));
    container(new DirectMessageListenerContainer(remote));
    sendAndReceive();
    transactions();
    recovery();
    System.exit(0);
  }

  static void administration() throws Exception {
    var exchange = new TopicExchange("spring.orders");
    admin.declareExchange(exchange);
    for (var queue : List.of(QueueBuilder.durable("spring.quorum").quorum().build(), new AnonymousQueue())) {
      var name = admin.declareQueue(queue);
      admin.declareBinding(BindingBuilder.bind(queue).to(exchange).with("order.*"));
      expect(true, isAcknowledged(send(exchange.getName(), "order.created", "a")));
      expect(1L, (long) admin.getQueueInfo(name).getMessageCount());
      expect(1, admin.purgeQueue(name));
      admin.deleteQueue(name);
      expect(null, admin.getQueueInfo(name));
    }
    expect(true, admin.deleteExchange(exchange.getName()));
    System.out.println("RabbitAdmin");
  }

  static void confirmsAndReturns() throws Exception {
    template.setMandatory(true);
    var unroutable = send("", "spring.missing", "a");
    expect(true, isAcknowledged(unroutable));
    expect(312, unroutable.getReturned().getReplyCode());
    template.setMandatory(false);
    expect(false, isAcknowledged(send("spring.missing", "", "a")));
    System.out.println("confirms and returns");
  }

  /** The listener requeues the first delivery, and rejects the second. */
  static void container(AbstractMessageListenerContainer container) {
    var name = container.getClass().getSimpleName();
    var deadLetters = declare("dead");
    admin.declareQueue(QueueBuilder.durable(name).deadLetterExchange("").deadLetterRoutingKey(deadLetters).build());
    listen(container, name, message -> {
      throw message.getMessageProperties().isRedelivered() ? new AmqpRejectAndDontRequeueException("reject") : new AmqpException("requeue");
    });
    template.convertAndSend(name, "a");
    var death = template.receive(deadLetters, TIMEOUT_MS).getMessageProperties().getXDeathHeader().get(0);
    expect(List.of(name, "rejected", 1L), List.of(death.get("queue"), death.get("reason"), death.get("count")));
    container.stop();
    System.out.println(name);
  }

  static void sendAndReceive() {
    var queue = declare("requests");
    var responder = new RabbitTemplate(remote);
    listen(new SimpleMessageListenerContainer(remote), queue, message -> responder.send(message.getMessageProperties().getReplyTo(), message));
    for (var prefix : List.of("amq.rabbitmq.reply-to", "amq.gen-")) {
      var requester = new RabbitTemplate(factory);
      requester.setReplyTimeout(TIMEOUT_MS);
      requester.setUseTemporaryReplyQueues(prefix.equals("amq.gen-"));
      var reply = requester.sendAndReceive(queue, new Message("ping".getBytes()));
      expect("ping", textOf(reply));
      expect(true, reply.getMessageProperties().getReceivedRoutingKey().startsWith(prefix));
    }
    System.out.println("sendAndReceive");
  }

  static void transactions() {
    var input = declare("input");
    var output = declare("output");
    var transacted = new RabbitTemplate(remote);
    transacted.setChannelTransacted(true);
    var container = new SimpleMessageListenerContainer(remote);
    container.setChannelTransacted(true);
    listen(container, input, message -> {
      boolean isRetry = message.getMessageProperties().isRedelivered();
      transacted.convertAndSend(output, isRetry ? "committed" : "rolled back");
      if (!isRetry) throw new AmqpException("roll back");
    });
    transacted.convertAndSend(input, "a");
    expect("committed", template.receiveAndConvert(output, TIMEOUT_MS));
    container.stop();
    expect(null, template.receive(input));
    System.out.println("transactions");
  }

  /** The exclusive queue ends with its connection, so Spring must declare it again. */
  static void recovery() throws Exception {
    var declarer = new RabbitAdmin(remote);
    declarer.setRedeclareManualDeclarations(true);
    declarer.afterPropertiesSet();
    var queue = declarer.declareQueue(new AnonymousQueue());
    var received = new CompletableFuture<Message>();
    var container = new SimpleMessageListenerContainer(remote);
    container.setAmqpAdmin(declarer);
    listen(container, queue, received::complete);
    remote.resetConnection();
    for (received.orTimeout(TIMEOUT_MS, TimeUnit.MILLISECONDS); !received.isDone(); Thread.sleep(100)) template.convertAndSend(queue, "a");
    expect("a", textOf(received.get()));
    System.out.println("recovery");
  }

  static void publish() throws Exception {
    var queue = declare("numbers");
    for (int number = 0; ; number++, Thread.sleep(50)) {
      try {
        if (isAcknowledged(send("", queue, String.valueOf(number)))) System.out.println(number);
      } catch (AmqpException error) {
        System.err.println(error);
      }
    }
  }

  static CachingConnectionFactory factoryOf(List<String> urls) throws Exception {
    var result = new CachingConnectionFactory(URI.create(urls.get(0)));
    if (urls.get(0).startsWith("amqps:")) result.getRabbitConnectionFactory().useSslProtocol(SSLContext.getDefault());
    result.setAddresses(String.join(",", urls.stream().map(URI::create).map(uri -> uri.getHost() + ":" + uri.getPort()).toList()));
    result.setAddressShuffleMode(AbstractConnectionFactory.AddressShuffleMode.NONE);
    return result;
  }

  static String declare(String name) {
    return admin.declareQueue(new Queue("spring." + name));
  }

  static void listen(AbstractMessageListenerContainer container, String queue, Consumer<Message> listener) {
    container.setQueueNames(queue);
    container.setMessageListener(listener::accept);
    container.start();
  }

  static CorrelationData send(String exchange, String key, String text) {
    var correlation = new CorrelationData();
    template.convertAndSend(exchange, key, text, correlation);
    return correlation;
  }

  static boolean isAcknowledged(CorrelationData correlation) throws Exception {
    return correlation.getFuture().get(TIMEOUT_MS, TimeUnit.MILLISECONDS).ack();
  }

  static String textOf(Message message) {
    return new String(message.getBody());
  }

  static void expect(Object expected, Object actual) {
    if (!Objects.equals(expected, actual)) throw new AssertionError("expected " + expected + ", but got " + actual);
  }
}
