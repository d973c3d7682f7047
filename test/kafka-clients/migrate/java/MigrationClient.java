import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.FileReader;
import java.security.MessageDigest;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.TreeMap;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ConfigEntry.ConfigSource;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Executes the requests of ../java-client.ts with Kafka's own client. The argument is a properties file. Standard input is a JSON array of
 * requests, and each result is printed as one line of JSON.
 */
public final class MigrationClient {
  private static final ObjectMapper JSON = new ObjectMapper();
  private static final Duration POLL = Duration.ofMillis(200);

  private final Properties connection;
  private final Admin admin;

  private MigrationClient(Properties connection, Admin admin) {
    this.connection = connection;
    this.admin = admin;
  }

  public static void main(String[] args) throws Exception {
    var connection = new Properties();
    connection.load(new FileReader(args[0], UTF_8));
    try (var admin = Admin.create(connection)) {
      var client = new MigrationClient(connection, admin);
      for (JsonNode request : JSON.readTree(System.in)) System.out.println(JSON.writeValueAsString(client.execute(request)));
    }
  }

  private Object execute(JsonNode request) throws Exception {
    String topic = request.path("topic").asText();
    return switch (request.get("type").asText()) {
      case "create" -> create(topic, request.get("partitions").asInt(), request.get("settings"));
      case "alter" -> alter(topic, request.get("settings"));
      case "produce" -> produce(topic, request);
      case "deleteRecords" -> deleteRecords(topic, request.get("before").asLong());
      case "commit" -> commit(topic, request.get("group").asText(), request.get("lag").asInt());
      case "settings" -> settings(topic);
      case "read" -> read(topic);
      case "resume" -> resume(topic, request.get("group").asText());
      default -> throw new IllegalArgumentException("unknown request type " + request.get("type"));
    };
  }

  private Object create(String topic, int partitions, JsonNode settings) throws Exception {
    return admin.createTopics(List.of(new NewTopic(topic, partitions, (short) 1).configs(strings(settings)))).all().get();
  }

  private Object alter(String topic, JsonNode settings) throws Exception {
    var changes = new ArrayList<AlterConfigOp>();
    strings(settings).forEach((name, value) -> changes.add(new AlterConfigOp(new ConfigEntry(name, value), AlterConfigOp.OpType.SET)));
    return admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.TOPIC, topic), changes)).all().get();
  }

  private Object produce(String topic, JsonNode request) throws Exception {
    var settings = Map.of("max.request.size", "16777216", "compression.type", request.get("compression").asText());
    var properties = with(settings);
    String transaction = request.path("transaction").asText(null);
    if (transaction != null) properties.put("transactional.id", topic);
    try (var producer = new KafkaProducer<>(properties, new ByteArraySerializer(), new ByteArraySerializer())) {
      if (transaction != null) {
        producer.initTransactions();
        producer.beginTransaction();
      }
      var acknowledgements = new ArrayList<Future<?>>();
      for (JsonNode fields : request.get("records")) {
        Long timestamp = fields.has("timestamp") ? fields.get("timestamp").asLong() : null;
        var record = new ProducerRecord<>(topic, null, timestamp, fields.get("key").binaryValue(), fields.get("value").binaryValue());
        for (JsonNode header : fields.path("headers")) record.headers().add(header.get(0).asText(), header.get(1).binaryValue());
        acknowledgements.add(producer.send(record));
      }
      for (var acknowledgement : acknowledgements) acknowledgement.get();
      if ("commit".equals(transaction)) producer.commitTransaction();
      if ("abort".equals(transaction)) producer.abortTransaction();
    }
    return null;
  }

  private Object deleteRecords(String topic, long before) throws Exception {
    var limits = new HashMap<TopicPartition, RecordsToDelete>();
    for (var partition : partitionsOf(topic)) limits.put(partition, RecordsToDelete.beforeOffset(before));
    return admin.deleteRecords(limits).all().get();
  }

  /** Commits the offset `lag` before the end of each partition, and returns the offsets by partition. */
  private Object commit(String topic, String group, int lag) throws Exception {
    try (var consumer = consumer(Map.of("group.id", group))) {
      var offsets = new HashMap<TopicPartition, OffsetAndMetadata>();
      consumer.endOffsets(partitionsOf(topic)).forEach((partition, end) -> offsets.put(partition, new OffsetAndMetadata(end - lag)));
      consumer.commitSync(offsets);
      return partitionsOf(topic).stream().map(partition -> offsets.get(partition).offset()).toList();
    }
  }

  private Object settings(String topic) throws Exception {
    var resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
    var settings = new TreeMap<String, Object>();
    for (var entry : admin.describeConfigs(List.of(resource)).all().get().get(resource).entries())
      settings.put(entry.name(), Map.of("value", String.valueOf(entry.value()), "isInherited", entry.source() != ConfigSource.DYNAMIC_TOPIC_CONFIG));
    return settings;
  }

  private Object read(String topic) throws Exception {
    try (var consumer = consumer(Map.of())) {
      consumer.assign(partitionsOf(topic));
      return readToEnd(consumer, partitionsOf(topic));
    }
  }

  /** Joins the group and reads from its committed offsets. */
  private Object resume(String topic, String group) throws Exception {
    try (var consumer = consumer(Map.of("group.id", group))) {
      consumer.subscribe(List.of(topic));
      return readToEnd(consumer, partitionsOf(topic));
    }
  }

  private static Object readToEnd(KafkaConsumer<byte[], byte[]> consumer, Collection<TopicPartition> partitions) throws Exception {
    var ends = consumer.endOffsets(partitions);
    var records = new ArrayList<List<Object>>();
    for (int i = 0; i < partitions.size(); i++) records.add(new ArrayList<>());
    while (!partitions.stream().allMatch(one -> consumer.assignment().contains(one) && consumer.position(one) >= ends.get(one)))
      for (var record : consumer.poll(POLL)) records.get(record.partition()).add(describe(record));
    return records;
  }

  private static Object describe(ConsumerRecord<byte[], byte[]> record) throws Exception {
    var headers = new ArrayList<Object[]>();
    for (var header : record.headers()) headers.add(new Object[] {header.key(), header.value()});
    var fields = new TreeMap<String, Object>();
    fields.put("offset", record.offset());
    fields.put("timestamp", record.timestamp());
    fields.put("key", record.key());
    fields.put("value", record.value() == null ? null : HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(record.value())));
    fields.put("headers", headers);
    return fields;
  }

  private KafkaConsumer<byte[], byte[]> consumer(Map<String, String> settings) {
    var properties = with(Map.of("isolation.level", "read_committed", "auto.offset.reset", "earliest", "enable.auto.commit", "false"));
    properties.putAll(settings);
    return new KafkaConsumer<>(properties, new ByteArrayDeserializer(), new ByteArrayDeserializer());
  }

  private List<TopicPartition> partitionsOf(String topic) throws Exception {
    var partitions = admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic).partitions();
    return partitions.stream().map(partition -> new TopicPartition(topic, partition.partition())).toList();
  }

  private Properties with(Map<String, String> settings) {
    var properties = new Properties();
    properties.putAll(connection);
    properties.putAll(settings);
    return properties;
  }

  private static Map<String, String> strings(JsonNode object) {
    var strings = new HashMap<String, String>();
    object.properties().forEach(field -> strings.put(field.getKey(), field.getValue().asText()));
    return strings;
  }
}
