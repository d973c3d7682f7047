package tasks;

import io.awspring.cloud.sqs.annotation.SqsListener;
import io.awspring.cloud.sqs.listener.SqsHeaders.MessageSystemAttributes;
import io.awspring.cloud.sqs.operations.SqsTemplate;
import java.io.File;
import java.io.PrintStream;
import java.util.Scanner;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.annotation.Profile;
import org.springframework.messaging.handler.annotation.Header;
import org.springframework.stereotype.Component;

/** The test program for Spring Cloud AWS. See ../contract.ts. */
@SpringBootApplication
public class Client {
  static final PrintStream events = System.out;

  @Component
  @Profile("work")
  static class Worker {
    @SqsListener("${QUEUE}")
    void handle(String task, @Header(MessageSystemAttributes.SQS_APPROXIMATE_RECEIVE_COUNT) int attempt) throws InterruptedException {
      if (task.startsWith("retried") && attempt == 1) throw new IllegalStateException("first attempt");
      if (task.startsWith("stalled") && new File(System.getenv("STALL_FILE")).exists()) {
        events.println("stalled " + task);
        Thread.sleep(Long.MAX_VALUE);
      }
      events.println("done " + task);
    }
  }

  static void send(SqsTemplate template, String task) {
    try {
      template.send(to -> to.queue(System.getenv("QUEUE")).payload(task).delaySeconds(task.startsWith("delayed") ? 2 : 0));
      events.println("sent " + task);
    } catch (RuntimeException error) {
      error.printStackTrace();
      events.println("failed " + task);
    }
  }

  public static void main(String[] args) {
    // Spring logs to standard output.
    System.setOut(System.err);
    var context = new SpringApplicationBuilder(Client.class).profiles(args[0]).run();
    if (args[0].equals("work")) return;
    for (var input = new Scanner(System.in); input.hasNextLine(); ) send(context.getBean(SqsTemplate.class), input.nextLine());
    context.close();
  }
}
