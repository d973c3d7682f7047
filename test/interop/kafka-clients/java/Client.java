import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.io.StringReader;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Test program for Kafka's Java client; see ../contract.ts. */
public final class Client {
  private static final PrintStream out = new PrintStream(new FileOutputStream(FileDescriptor.out), true, UTF_8);

  private final Map<String, Object> settings = new HashMap<>();
  /** How many records are still to be read. */
  private int wanted;

  public static void main(String[] words) throws Exception {
    var client = new Client();
    var own = new Properties();
    own.load(new StringReader(System.getenv().getOrDefault("KAFKA_SETTINGS", "")));
    own.forEach((name, value) -> client.settings.put((String) name, value));
    client.settings.put("bootstrap.servers", words[0]);
    client.run(words[1], List.of(words).subList(2, words.length));
  }

  private void run(String command, List<String> words) throws Exception {
    switch (command) {
      case "produce" -> produce(words.get(0));
      case "fetch" -> fetch(words.get(0), Integer.parseInt(words.get(1)));
      case "group" -> group(words.get(0), words.get(1), Integer.parseInt(words.get(2)));
      case "share" -> share(words.get(0), words.get(1));
      case "create" -> administer(admin -> {
        admin.createTopics(List.of(new NewTopic(words.get(0), Integer.parseInt(words.get(1)), (short) 1))).all().get();
      });
      case "delete" -> administer(admin -> admin.deleteTopics(words).all().get());
      case "topics" -> administer(admin -> {
        var names = admin.listTopics().names().get();
        admin.describeTopics(names).allTopicNames().get().forEach((name, topic) -> out.println(name + "\t" + topic.partitions().size()));
      });
      default -> throw new IllegalArgumentException(command);
    }
  }

  private void produce(String topic) throws Exception {
    var failed = new CompletableFuture<Void>();
    try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
      var lines = new BufferedReader(new InputStreamReader(System.in, UTF_8));
      for (String line = lines.readLine(); line != null; line = lines.readLine()) {
        var fields = line.split("\t", 2);
        producer.send(new ProducerRecord<>(topic, fields[0], fields[1]), (sent, error) -> {
          if (error != null) failed.completeExceptionally(error);
        });
      }
    }
    failed.getNow(null);
  }

  private void fetch(String topic, int count) {
    wanted = count;
    try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
      var partitions = consumer.partitionsFor(topic).stream().map(one -> new TopicPartition(topic, one.partition())).toList();
      consumer.assign(partitions);
      consumer.seekToBeginning(partitions);
      while (wanted > 0) print(consumer);
    }
  }

  private void group(String topic, String group, int count) {
    wanted = count;
    settings.putAll(Map.of("group.id", group, "enable.auto.commit", false, "auto.offset.reset", "earliest"));
    try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
      consumer.subscribe(List.of(topic));
      while (wanted > 0) consumer.commitSync(print(consumer));
    }
  }

  private void share(String topic, String group) throws Exception {
    settings.putAll(Map.of("group.id", group, "share.acknowledgement.mode", "explicit"));
    var ended = CompletableFuture.runAsync(() -> new BufferedReader(new InputStreamReader(System.in, UTF_8)).lines().forEach(line -> {}));
    try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
      consumer.subscribe(List.of(topic));
      while (!ended.isDone()) {
        for (var record : consumer.poll(Duration.ofMillis(200))) {
          show(record);
          consumer.acknowledge(record, AcknowledgeType.ACCEPT);
        }
        for (var error : consumer.commitSync().values()) if (error.isPresent()) throw error.get();
      }
    }
  }

  /** Polls once and prints at most `wanted` records. Returns the offsets to commit. */
  private Map<TopicPartition, OffsetAndMetadata> print(KafkaConsumer<String, String> consumer) {
    var next = new HashMap<TopicPartition, OffsetAndMetadata>();
    for (var record : consumer.poll(Duration.ofSeconds(1))) {
      if (wanted == 0) break;
      show(record);
      next.put(new TopicPartition(record.topic(), record.partition()), new OffsetAndMetadata(record.offset() + 1));
      wanted--;
    }
    return next;
  }

  private static void show(ConsumerRecord<String, String> record) {
    out.printf("%d\t%d\t%s\t%s\n", record.partition(), record.offset(), record.key(), record.value());
  }

  private interface Task {
    void run(Admin admin) throws Exception;
  }

  private void administer(Task task) throws Exception {
    try (var admin = Admin.create(settings)) {
      task.run(admin);
    }
  }
}
