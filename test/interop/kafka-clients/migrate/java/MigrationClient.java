import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.FileReader;
import java.io.InputStreamReader;
import java.security.MessageDigest;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import java.util.TreeMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.admin.ScramCredentialInfo;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.clients.admin.UserScramCredentialUpsertion;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.acl.AccessControlEntry;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.TopicExistsException;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourceType;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Executes the requests of ../java-client.ts with Kafka's own client. Each line of standard input is a request in JSON, which names the
 * properties file of its connection. Each result or error is printed as one line of JSON.
 */
public final class MigrationClient {
  private static final ObjectMapper JSON = new ObjectMapper();
  private static final Duration POLL = Duration.ofMillis(20);

  private final Properties connection;
  private final Admin admin;
  /** The producers that have an open transaction, by topic. */
  private final Map<String, KafkaProducer<byte[], byte[]>> inTransaction = new HashMap<>();

  private MigrationClient(String propertiesFile) throws Exception {
    connection = new Properties();
    connection.load(new FileReader(propertiesFile, UTF_8));
    admin = Admin.create(connection);
  }

  public static void main(String[] none) throws Exception {
    var clients = new HashMap<String, MigrationClient>();
    var lines = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    for (String line; (line = lines.readLine()) != null; ) {
      var response = new HashMap<String, Object>();
      try {
        JsonNode request = JSON.readTree(line);
        String file = request.get("properties").asText();
        if (!clients.containsKey(file)) clients.put(file, new MigrationClient(file));
        response.put("result", clients.get(file).execute(request));
      } catch (Exception error) {
        response.put("error", error + (error.getCause() == null ? "" : ", caused by " + error.getCause()));
      }
      System.out.write(JSON.writeValueAsBytes(response));
      System.out.println();
    }
    System.exit(0);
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
      case "read" -> read(topic, request.get("isolation").asText());
      case "resume" -> resume(topic, request.get("group").asText());
      case "createUser" -> createUser(request.get("user").asText(), request.get("password").asText());
      case "grant" -> grant(request.get("user").asText(), request.get("resource").asText(), request.get("operation").asText());
      case "consumeIntoSql" -> SqlConsumer.run(connection, topic, request.get("url").asText(), request.get("lag").asInt());
      default -> throw new IllegalArgumentException("unknown request type " + request.get("type"));
    };
  }

  private Object create(String topic, int partitions, JsonNode settings) throws Exception {
    try {
      return admin.createTopics(List.of(new NewTopic(topic, Optional.of(partitions), Optional.empty()).configs(strings(settings)))).all().get();
    } catch (ExecutionException error) {
      if (error.getCause() instanceof TopicExistsException) return null;
      throw error;
    }
  }

  private Object createUser(String user, String password) throws Exception {
    var credential = new UserScramCredentialUpsertion(user, new ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096), password);
    return admin.alterUserScramCredentials(List.of(credential)).all().get();
  }

  private Object grant(String user, String resource, String operation) throws Exception {
    var pattern = new ResourcePattern(ResourceType.fromString(resource), resource.equals("cluster") ? "kafka-cluster" : "*", PatternType.LITERAL);
    var entry = new AccessControlEntry("User:" + user, "*", AclOperation.fromString(operation), AclPermissionType.ALLOW);
    return admin.createAcls(List.of(new AclBinding(pattern, entry))).all().get();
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
    if (request.has("batchBytes")) properties.put("batch.size", request.get("batchBytes").asText());
    if (transaction != null) properties.putAll(Map.of("transactional.id", topic, "transaction.timeout.ms", "900000"));
    var resumed = inTransaction.remove(topic);
    var producer = resumed != null ? resumed : new KafkaProducer<>(properties, new ByteArraySerializer(), new ByteArraySerializer());
    try {
      if (transaction != null && resumed == null) {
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
      if ("open".equals(transaction)) inTransaction.put(topic, producer);
    } finally {
      if (!inTransaction.containsKey(topic)) producer.close();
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
      settings.put(entry.name(), entry.value());
    return settings;
  }

  private Object read(String topic, String isolation) throws Exception {
    try (var consumer = consumer(Map.of("isolation.level", isolation))) {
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
    fields.put("timestampType", record.timestampType());
    fields.put("key", record.key());
    fields.put("value", record.value() == null || record.value().length <= 32 ? record.value() : MessageDigest.getInstance("SHA-256").digest(record.value()));
    fields.put("headers", headers);
    return fields;
  }

  private KafkaConsumer<byte[], byte[]> consumer(Map<String, String> settings) {
    var properties = with(Map.of("isolation.level", "read_committed", "auto.offset.reset", "earliest", "enable.auto.commit", "false"));
    // Closing a consumer waits for its pending fetch.
    properties.put("fetch.max.wait.ms", "20");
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
