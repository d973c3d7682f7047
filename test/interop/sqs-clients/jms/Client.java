package tasks;

import com.amazon.sqs.javamessaging.ProviderConfiguration;
import com.amazon.sqs.javamessaging.SQSConnectionFactory;
import com.amazon.sqs.javamessaging.SQSSession;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageProducer;
import jakarta.jms.Session;
import jakarta.jms.TextMessage;
import java.io.File;
import java.net.URI;
import java.util.Scanner;
import software.amazon.awssdk.auth.credentials.EnvironmentVariableCredentialsProvider;
import software.amazon.awssdk.regions.Region;
import software.amazon.awssdk.services.sqs.SqsClient;

/** The test program for Amazon's JMS library. See ../contract.ts. */
public class Client {
  static void handle(Message message) {
    try {
      var task = ((TextMessage) message).getText();
      if (task.startsWith("retried") && !message.getJMSRedelivered()) throw new IllegalStateException("first attempt");
      if (task.startsWith("stalled") && new File(System.getenv("STALL_FILE")).exists()) {
        System.out.println("stalled " + task);
        Thread.sleep(Long.MAX_VALUE);
      }
      System.out.println("done " + task);
      message.acknowledge();
    } catch (JMSException | InterruptedException error) {
      throw new IllegalStateException(error);
    }
  }

  static void send(Session session, MessageProducer producer, String task) {
    try {
      producer.setDeliveryDelay(task.startsWith("delayed") ? 2000 : 0);
      producer.send(session.createTextMessage(task));
      System.out.println("sent " + task);
    } catch (JMSException error) {
      error.printStackTrace();
      System.out.println("failed " + task);
    }
  }

  public static void main(String[] args) throws Exception {
    var sqs = SqsClient.builder()
        .endpointOverride(URI.create(System.getenv("AWS_ENDPOINT_URL")))
        .region(Region.US_EAST_1)
        .credentialsProvider(EnvironmentVariableCredentialsProvider.create())
        .build();
    var connection = new SQSConnectionFactory(new ProviderConfiguration(), sqs).createConnection();
    var session = connection.createSession(false, SQSSession.UNORDERED_ACKNOWLEDGE);
    var queue = session.createQueue(System.getenv("QUEUE"));
    if (args[0].equals("work")) {
      session.createConsumer(queue).setMessageListener(Client::handle);
      connection.start();
      Thread.sleep(Long.MAX_VALUE);
    }
    var producer = session.createProducer(queue);
    for (var input = new Scanner(System.in); input.hasNextLine(); ) send(session, producer, input.nextLine());
    connection.close();
  }
}
