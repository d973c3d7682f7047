import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** A consumer without a group. It stores values and its offsets in one PostgreSQL transaction, and does not deduplicate. */
final class SqlConsumer {
  /** Consumes until `lag` offsets before the end of each partition, and returns all stored values. */
  static List<byte[]> run(Properties connection, String topic, String url, int lag) throws SQLException {
    var settings = new Properties();
    settings.putAll(connection);
    settings.put("isolation.level", "read_committed");
    settings.put("auto.offset.reset", "none");
    try (var database = DriverManager.getConnection(url);
        var statement = database.createStatement();
        var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
      statement.execute("create table if not exists results (value bytea); create table if not exists offsets (part int primary key, next bigint)");
      database.setAutoCommit(false);
      var partitions = consumer.partitionsFor(topic).stream().map(info -> new TopicPartition(topic, info.partition())).toList();
      consumer.assign(partitions);
      consumer.seekToBeginning(partitions);
      for (var rows = statement.executeQuery("select part, next from offsets"); rows.next(); )
        consumer.seek(new TopicPartition(topic, rows.getInt(1)), rows.getLong(2));
      var ends = consumer.endOffsets(partitions);
      while (partitions.stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition) - lag)) {
        for (var record : consumer.poll(Duration.ofMillis(100)))
          if (record.offset() < ends.get(new TopicPartition(topic, record.partition())) - lag) store(database, record);
        database.commit();
      }
      var values = new ArrayList<byte[]>();
      for (var rows = statement.executeQuery("select value from results"); rows.next(); ) values.add(rows.getBytes(1));
      return values;
    }
  }

  private static void store(Connection database, ConsumerRecord<byte[], byte[]> record) throws SQLException {
    String sql = "insert into results values (?); insert into offsets values (?, ?) on conflict (part) do update set next = excluded.next";
    try (var statement = database.prepareStatement(sql)) {
      statement.setBytes(1, record.value());
      statement.setInt(2, record.partition());
      statement.setLong(3, record.offset() + 1);
      statement.execute();
    }
  }
}
