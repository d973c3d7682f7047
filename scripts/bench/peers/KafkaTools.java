import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.tools.ConsumerPerformance;
import org.apache.kafka.tools.ProducerPerformance;

/**
 * Runs Kafka's performance tools in one long-lived JVM, so that the measured code is JIT-compiled. Each line of standard input is a
 * command with its arguments. The output of each command ends with the line `done` or `failed`.
 */
public class KafkaTools {
  public static void main(String[] none) throws Exception {
    var lines = new BufferedReader(new InputStreamReader(System.in));
    for (String line; (line = lines.readLine()) != null; ) {
      String[] words = line.split(" ");
      String[] rest = Arrays.copyOfRange(words, 1, words.length);
      try {
        switch (words[0]) {
          case "produce" -> ProducerPerformance.main(rest);
          case "consume" -> ConsumerPerformance.main(rest);
          case "create" -> create(rest[0], rest[1], Arrays.copyOfRange(rest, 2, rest.length));
          case "delete" -> delete(rest[0], rest[1]);
          case "send" -> send(rest[0], rest[1], Integer.parseInt(rest[2]), Integer.parseInt(rest[3]));
          default -> throw new IllegalArgumentException(line);
        }
        System.out.println("done");
      } catch (Throwable error) {
        error.printStackTrace();
        System.out.println("failed");
      }
    }
  }

  private static void create(String server, String topic, String[] settings) throws Exception {
    var configs = new java.util.HashMap<String, String>();
    for (String setting : settings) configs.put(setting.split("=")[0], setting.split("=")[1]);
    try (Admin admin = Admin.create(Map.of("bootstrap.servers", server))) {
      admin.createTopics(List.of(new NewTopic(topic, Optional.of(1), Optional.empty()).configs(configs))).all().get();
    }
  }

  private static void delete(String server, String topic) throws Exception {
    try (Admin admin = Admin.create(Map.of("bootstrap.servers", server))) {
      admin.deleteTopics(List.of(topic)).all().get();
    }
  }

  /** Prints the median latency in milliseconds of sequential sends of one record. */
  private static void send(String server, String topic, int count, int bytes) throws Exception {
    Map<String, Object> settings = Map.of("bootstrap.servers", server, "linger.ms", 0);
    double[] times = new double[count];
    try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
      for (int at = 0; at < count; at++) {
        long before = System.nanoTime();
        producer.send(new ProducerRecord<>(topic, new byte[bytes])).get();
        times[at] = (System.nanoTime() - before) / 1e6;
      }
    }
    Arrays.sort(times);
    System.out.println(times[count / 2]);
  }
}
