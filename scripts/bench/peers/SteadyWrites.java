import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Kafka's client in `degraded.ts`: a producer with default settings, which include acks=all, writes to every partition at a fixed rate. Each
 * line of standard input is a command with its arguments. The output of each command ends with the line `done` or `failed`.
 */
public class SteadyWrites {
  private static final String TOPIC = "writes";
  private static final Queue<Write> WRITES = new ConcurrentLinkedQueue<>();
  private static Admin admin;

  public static void main(String[] none) throws Exception {
    var lines = new BufferedReader(new InputStreamReader(System.in));
    for (String line; (line = lines.readLine()) != null; ) {
      String[] words = line.split(" ");
      try {
        switch (words[0]) {
          case "create" -> create(words[1], Integer.parseInt(words[2]), Boolean.parseBoolean(words[3]));
          case "start" -> start(words[1], Integer.parseInt(words[2]), Integer.parseInt(words[3]), Integer.parseInt(words[4]));
          case "controller" -> System.out.println(admin.describeMetadataQuorum().quorumInfo().get().leaderId());
          case "leaders" -> System.out.println(leaders());
          case "writes" -> System.out.println(WRITES);
          default -> throw new IllegalArgumentException(line);
        }
        System.out.println("done");
      } catch (Throwable error) {
        error.printStackTrace();
        System.out.println("failed");
      }
    }
    System.exit(0);
  }

  /** Creates the topic once all three nodes have registered. */
  private static void create(String servers, int partitions, boolean fsyncs) throws Exception {
    admin = Admin.create(Map.of("bootstrap.servers", servers));
    var configs = new HashMap<>(Map.of("min.insync.replicas", "2"));
    if (fsyncs) configs.put("flush.messages", "1");
    while (admin.describeCluster().nodes().get().size() < 3) Thread.sleep(100);
    admin.createTopics(List.of(new NewTopic(TOPIC, partitions, (short) 3).configs(configs))).all().get();
  }

  /** The leader of each partition. */
  private static List<Integer> leaders() throws InterruptedException, ExecutionException {
    var partitions = admin.describeTopics(List.of(TOPIC)).allTopicNames().get().get(TOPIC).partitions();
    return partitions.stream().map(partition -> partition.leader().id()).toList();
  }

  /** Returns when every partition has acknowledged a first write, and continues to write in the background. */
  private static void start(String servers, int partitions, int intervalMs, int bytes) throws Exception {
    Map<String, Object> settings = Map.of("bootstrap.servers", servers);
    var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
    var value = new byte[bytes];
    for (int partition = 0; partition < partitions; partition++) producer.send(new ProducerRecord<>(TOPIC, partition, null, value)).get();
    Runnable writeToAll = () -> {
      for (int partition = 0; partition < partitions; partition++) {
        var write = new Write(partition);
        WRITES.add(write);
        producer.send(new ProducerRecord<>(TOPIC, partition, null, value), (metadata, error) -> {
          if (error == null) write.endMs = System.nanoTime() / 1e6;
        });
      }
    };
    Executors.newSingleThreadScheduledExecutor().scheduleAtFixedRate(writeToAll, 0, intervalMs, TimeUnit.MILLISECONDS);
  }

  /** Prints as a `Sample` of `degraded-clients.ts`. */
  private static class Write {
    final int partition;
    final double startMs = System.nanoTime() / 1e6;
    volatile Double endMs;

    Write(int partition) {
      this.partition = partition;
    }

    @Override
    public String toString() {
      return "{\"partition\":" + partition + ",\"startMs\":" + startMs + ",\"endMs\":" + endMs + "}";
    }
  }
}
