import java.lang.reflect.Field;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Test program for the transactions of Kafka's Java client, versions 3 and 4; see ../contract.ts and ../java-transactions.ts. */
public final class Transactions {
  private final String bootstrap;
  private final String id;
  private final KafkaProducer<String, String> producer;

  private Transactions(String bootstrap, String id) {
    this.bootstrap = bootstrap;
    this.id = id;
    Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "transactional.id", id, "transaction.timeout.ms", 600_000);
    producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
  }

  /** Halts instead of closing the producer, which would abort its open transaction. */
  public static void main(String[] words) {
    try {
      var program = new Transactions(words[0], words[2]);
      switch (words[1]) {
        case "copy" -> program.copy(words[3], words[4]);
        case "prepare" -> program.prepare(words[3]);
        case "resume" -> program.resume(Long.parseLong(words[3]), Short.parseShort(words[4]));
        default -> throw new IllegalArgumentException(words[1]);
      }
      Runtime.getRuntime().halt(0);
    } catch (Exception error) {
      for (Throwable cause = error; cause != null; cause = cause.getCause()) System.err.println(cause);
      Runtime.getRuntime().halt(1);
    }
  }

  private void copy(String input, String output) {
    Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "group.id", id, "enable.auto.commit", false,
        "auto.offset.reset", "earliest", "isolation.level", "read_committed", "max.poll.records", 10,
        "session.timeout.ms", 6000, "heartbeat.interval.ms", 500);
    var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    producer.initTransactions();
    System.out.println("ready");
    consumer.subscribe(List.of(input));
    while (true) {
      var records = consumer.poll(Duration.ofSeconds(1));
      if (records.isEmpty()) continue;
      producer.beginTransaction();
      producer.send(new ProducerRecord<>(output, "aborted", "aborted"));
      producer.flush();
      producer.abortTransaction();
      producer.beginTransaction();
      var offsets = new HashMap<TopicPartition, OffsetAndMetadata>();
      for (var record : records) {
        producer.send(new ProducerRecord<>(output, record.key(), record.value()));
        offsets.put(new TopicPartition(input, record.partition()), new OffsetAndMetadata(record.offset() + 1));
      }
      producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
      System.out.println("written");
      producer.commitTransaction();
    }
  }

  /** Commits one record, leaves a second one in an open transaction, and prints the producer id and epoch. */
  private void prepare(String topic) throws Exception {
    producer.initTransactions();
    producer.beginTransaction();
    producer.send(new ProducerRecord<>(topic, "first"));
    producer.commitTransaction();
    producer.beginTransaction();
    producer.send(new ProducerRecord<>(topic, "prepared")).get();
    var identity = read(read(producer, "transactionManager"), "producerIdAndEpoch");
    System.out.println(read(identity, "producerId") + "\t" + read(identity, "epoch"));
  }

  /** Commits another process's transaction without InitProducerId. The client has no API for this, so Flink also uses reflection. */
  private void resume(long producerId, short epoch) throws Exception {
    var manager = read(producer, "transactionManager");
    var identity = field(manager, "producerIdAndEpoch");
    identity.set(manager, identity.getType().getConstructor(long.class, short.class).newInstance(producerId, epoch));
    var state = field(manager, "currentState");
    for (var constant : state.getType().getEnumConstants()) if (constant.toString().equals("IN_TRANSACTION")) state.set(manager, constant);
    field(manager, "transactionStarted").set(manager, true);
    producer.commitTransaction();
  }

  private static Object read(Object owner, String name) throws Exception {
    return field(owner, name).get(owner);
  }

  private static Field field(Object owner, String name) throws Exception {
    var field = owner.getClass().getDeclaredField(name);
    field.setAccessible(true);
    return field;
  }
}
