import java.io.FileReader;
import java.io.IOException;
import java.time.Duration;
import java.util.Arrays;
import java.util.Locale;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.processor.StateRestoreListener;

/**
 * The Java side of `streams.ts`. `migrate.ts` runs it too.
 *
 * <pre>
 * WordCount SERVERS count GUARANTEE STATE_DIR [PROPERTIES]   counts the words of the topic `lines`, and writes every update to `counts`
 * WordCount SERVERS read ISOLATION_LEVEL                     prints the records of `counts`, one per line
 * </pre>
 */
public class WordCount {
  public static void main(String[] args) throws IOException {
    switch (args[1]) {
      case "count" -> count(args[0], args[2], args[3], args.length > 4 ? args[4] : null);
      case "read" -> read(args[0], args[2]);
      default -> throw new IllegalArgumentException("unknown command " + args[1]);
    }
  }

  private static void count(String servers, String guarantee, String stateDirectory, String propertiesFile) throws IOException {
    var settings = new Properties();
    settings.put("bootstrap.servers", servers);
    settings.put("application.id", "word-count");
    settings.put("processing.guarantee", guarantee);
    settings.put("state.dir", stateDirectory);
    settings.put("default.key.serde", Serdes.StringSerde.class);
    settings.put("default.value.serde", Serdes.StringSerde.class);
    // Without a cache, every occurrence of a word produces one output record.
    settings.put("statestore.cache.max.bytes", 0);
    // Records are sent long before their commit, so that a failure is likely to interrupt a transaction that has some.
    settings.put("commit.interval.ms", 500);
    settings.put("linger.ms", 20);
    settings.put("session.timeout.ms", 10_000);
    if (propertiesFile != null) settings.load(new FileReader(propertiesFile));

    var builder = new StreamsBuilder();
    builder.<String, String>stream("lines")
        .flatMapValues(line -> Arrays.asList(line.split("[^A-Za-z]+")))
        .filterNot((key, word) -> word.isEmpty())
        .groupBy((key, word) -> word.toLowerCase(Locale.ROOT))
        .count()
        .toStream()
        .mapValues(count -> Long.toString(count))
        .to("counts");

    var streams = new KafkaStreams(builder.build(), settings);
    streams.setStateListener((state, previous) -> {
      if (state == KafkaStreams.State.PENDING_ERROR) Runtime.getRuntime().halt(1);
    });
    streams.setGlobalStateRestoreListener(new RestoreLog());
    // With exactly-once processing, only a clean shutdown keeps the local state.
    Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
    streams.start();
  }

  private static class RestoreLog implements StateRestoreListener {
    public void onRestoreStart(TopicPartition changelog, String store, long startOffset, long endOffset) {
      System.err.println("restoring " + changelog + " from offset " + startOffset);
    }

    public void onBatchRestored(TopicPartition changelog, String store, long endOffset, long count) {}

    public void onRestoreEnd(TopicPartition changelog, String store, long count) {}
  }

  private static void read(String servers, String isolationLevel) {
    Map<String, Object> settings = Map.of("bootstrap.servers", servers, "isolation.level", isolationLevel);
    try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
      var partitions = consumer.partitionsFor("counts").stream().map(info -> new TopicPartition("counts", info.partition())).toList();
      consumer.assign(partitions);
      consumer.seekToBeginning(partitions);
      var ends = consumer.endOffsets(partitions);
      while (partitions.stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition))) {
        var text = new StringBuilder();
        for (var record : consumer.poll(Duration.ofMillis(200))) text.append(record.key()).append(' ').append(record.value()).append('\n');
        System.out.print(text);
      }
    }
  }
}
