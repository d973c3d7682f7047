import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Random;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The client of the cluster comparison: a producer and a consumer with default settings, and keyed records of 1 KiB. Each line of standard
 * input is a command with its arguments. The output of each command ends with the line `done` or `failed`.
 */
public class ClusterLoad {
  private static final int RECORD_BYTES = 1024;
  private static final long SECOND = 1_000_000_000L;
  private static final Map<String, Clients> CLIENTS = new HashMap<>();
  private static final Properties SETTINGS = new Properties();
  private static byte[][] configuredValues = randomValues();

  public static void main(String[] none) throws Exception {
    var lines = new BufferedReader(new InputStreamReader(System.in));
    for (String line; (line = lines.readLine()) != null; ) {
      String[] words = line.split(" ");
      try {
        switch (words[0]) {
          case "configure" -> configure(Path.of(words[1]), words.length > 2 ? Path.of(words[2]) : null);
          case "create" -> create(words[1], words[2], Integer.parseInt(words[3]), Arrays.copyOfRange(words, 4, words.length));
          case "delete" -> delete(words[1], words[2]);
          case "controller" -> System.out.println(controller(words[1]));
          case "load" -> System.out.println(CLIENTS.get(words[1] + words[2]).run(Integer.parseInt(words[3]), Integer.parseInt(words[4])));
          case "samples" -> System.out.println(CLIENTS.get(words[1] + words[2]).samples());
          default -> throw new IllegalArgumentException(line);
        }
        System.out.println("done");
      } catch (Throwable error) {
        error.printStackTrace();
        System.out.println("failed");
      }
    }
  }

  /** Sets the properties of the clients that are created from now on, and their values: the lines of a file, or random bytes if it is null. */
  private static void configure(Path properties, Path values) throws Exception {
    SETTINGS.clear();
    try (var reader = Files.newBufferedReader(properties)) {
      SETTINGS.load(reader);
    }
    // The first bytes of a value are overwritten with the time at which it is due.
    configuredValues = values == null ? randomValues()
        : Files.readAllLines(values).stream().map(line -> (" ".repeat(Long.BYTES) + line).getBytes()).toArray(byte[][]::new);
  }

  private static byte[][] randomValues() {
    var value = new byte[RECORD_BYTES];
    new Random(1).nextBytes(value);
    return new byte[][] {value};
  }

  private static Properties settingsFor(String servers) {
    var settings = new Properties();
    settings.putAll(SETTINGS);
    settings.put("bootstrap.servers", servers);
    return settings;
  }

  /** Creates a topic once all three nodes have registered, and connects its clients. */
  private static void create(String servers, String topic, int partitions, String[] settings) throws Exception {
    var configs = new HashMap<String, String>();
    for (String setting : settings) configs.put(setting.split("=")[0], setting.split("=")[1]);
    try (Admin admin = Admin.create(settingsFor(servers))) {
      while (admin.describeCluster().nodes().get().size() < 3) Thread.sleep(100);
      admin.createTopics(List.of(new NewTopic(topic, partitions, (short) 3).configs(configs))).all().get();
      while (!isInSync(admin, topic)) Thread.sleep(100);
    }
    CLIENTS.put(servers + topic, new Clients(servers, topic, partitions));
  }

  private static boolean isInSync(Admin admin, String topic) throws InterruptedException {
    try {
      var partitions = admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic).partitions();
      return partitions.stream().allMatch(partition -> partition.isr().size() == 3);
    } catch (ExecutionException notKnownYet) {
      return false;
    }
  }

  private static void delete(String servers, String topic) throws Exception {
    CLIENTS.remove(servers + topic).close();
    try (Admin admin = Admin.create(settingsFor(servers))) {
      admin.deleteTopics(List.of(topic)).all().get();
    }
  }

  private static int controller(String servers) throws Exception {
    try (Admin admin = Admin.create(settingsFor(servers))) {
      return admin.describeMetadataQuorum().quorumInfo().get().leaderId();
    }
  }

  /** The producer and the consumer of one topic. They stay connected between measurements, as an application's would. */
  private static class Clients {
    private final String topic;
    private final KafkaProducer<byte[], byte[]> producer;
    private final KafkaConsumer<byte[], byte[]> consumer;
    private final byte[][] values = configuredValues;
    /** For each record of the last run, when it was due and when it was consumed. */
    private long[] times = new long[0];

    Clients(String servers, String topic, int partitions) throws Exception {
      this.topic = topic;
      var settings = settingsFor(servers);
      producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
      consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
      // The first write to a partition creates its files, which is not part of the measurement.
      var all = new TopicPartition[partitions];
      for (int at = 0; at < partitions; at++) {
        all[at] = new TopicPartition(topic, at);
        producer.send(new ProducerRecord<>(topic, at, null, values[0]));
      }
      producer.flush();
      consumer.assign(List.of(all));
      for (var partition : all) consumer.seek(partition, 1);
    }

    /**
     * Sends `rate` records per second, or as many as possible if it is 0, and returns the results as JSON. Latencies start at the time at
     * which a record was due, so that a blocked producer does not hide them. Fails unless every record is acknowledged and consumed.
     */
    String run(int rate, int seconds) throws Exception {
      var total = new AtomicLong(Long.MAX_VALUE);
      var longestAck = new AtomicLong();
      var failure = new AtomicReference<Exception>();
      var consumed = CompletableFuture.supplyAsync(() -> consume(total), task -> new Thread(task).start());
      long start = System.nanoTime();
      long count = 0;
      long bytes = 0;
      for (long now = start; now - start < seconds * SECOND; now = System.nanoTime()) {
        long due = rate == 0 ? now : start + count * SECOND / rate;
        if (due > now) {
          LockSupport.parkNanos(due - now);
          continue;
        }
        byte[] value = values[(int) (count % values.length)];
        bytes += value.length;
        ByteBuffer.wrap(value).putLong(due);
        producer.send(new ProducerRecord<>(topic, ("key-" + count++).getBytes(), value), (metadata, error) -> {
          if (error != null) failure.set(error);
          longestAck.accumulateAndGet(System.nanoTime() - due, Math::max);
        });
      }
      total.set(count);
      producer.flush();
      if (failure.get() != null) throw failure.get();
      times = consumed.get();
      double elapsed = (System.nanoTime() - start) / 1e9;
      long[] latencies = new long[times.length / 2];
      Arrays.setAll(latencies, at -> times[2 * at + 1] - times[2 * at]);
      Arrays.sort(latencies);
      return "{\"records\":" + count + ",\"mbs\":" + bytes / 1e6 / elapsed
          + ",\"p50\":" + latencies[latencies.length / 2] / 1e6 + ",\"p99\":" + latencies[(int) (latencies.length * 0.99)] / 1e6
          + ",\"longestAckMs\":" + longestAck.get() / 1e6 + "}";
    }

    /** Returns `times` as a JSON array of microseconds on the machine's monotonic clock. */
    String samples() {
      return Arrays.toString(Arrays.stream(times).map(time -> time / 1000).toArray());
    }

    /** Returns the new value of `times`. */
    private long[] consume(AtomicLong total) {
      long[] pairs = new long[1024];
      int count = 0;
      while (count < total.get()) {
        var records = consumer.poll(Duration.ofMillis(100));
        long now = System.nanoTime();
        for (var record : records) {
          if (2 * count == pairs.length) pairs = Arrays.copyOf(pairs, 4 * count);
          pairs[2 * count] = ByteBuffer.wrap(record.value()).getLong();
          pairs[2 * count++ + 1] = now;
        }
      }
      if (count != total.get()) throw new IllegalStateException(count + " records were consumed, but " + total + " were sent");
      return Arrays.copyOf(pairs, 2 * count);
    }

    void close() {
      producer.close();
      consumer.close();
    }
  }
}
