import java.time.Duration;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Suppressed;
import org.apache.kafka.streams.kstream.Suppressed.BufferConfig;
import org.apache.kafka.streams.kstream.TimeWindows;

/**
 * The Kafka Streams side of `windows.ts`. It reads commands from standard input, and answers each with `done`.
 *
 * <pre>
 * start SERVER GROUP INPUT OUTPUT STATE_DIR WINDOW_MS GRACE_MS   counts the records of each key and window, and writes the final counts
 * stop
 * </pre>
 */
public class WindowCount {
  public static void main(String[] args) {
    System.setProperty("org.slf4j.simpleLogger.defaultLogLevel", "warn");
    KafkaStreams streams = null;
    for (String line; (line = IO.readln()) != null; IO.println("done")) {
      var words = line.split(" ");
      if (words[0].equals("start")) streams = start(words);
      else streams.close();
    }
    System.exit(0);
  }

  private static KafkaStreams start(String[] words) {
    var settings = new Properties();
    settings.put("bootstrap.servers", words[1]);
    settings.put("application.id", words[2]);
    settings.put("state.dir", words[5]);
    settings.put("processing.guarantee", "exactly_once_v2");
    settings.put("num.stream.threads", 1);
    settings.put("default.key.serde", Serdes.StringSerde.class);
    settings.put("default.value.serde", Serdes.StringSerde.class);

    var builder = new StreamsBuilder();
    builder.<String, String>stream(words[3])
        .groupByKey(Grouped.with(Serdes.String(), Serdes.String()))
        .windowedBy(TimeWindows.ofSizeAndGrace(Duration.ofMillis(Long.parseLong(words[6])), Duration.ofMillis(Long.parseLong(words[7]))))
        .count()
        .suppress(Suppressed.untilWindowCloses(BufferConfig.unbounded()))
        .toStream()
        .map((key, count) ->
            KeyValue.pair(key.key(), "{\"start\":" + key.window().start() + ",\"end\":" + key.window().end() + ",\"value\":" + count + "}"))
        .to(words[4]);

    var streams = new KafkaStreams(builder.build(), settings);
    streams.start();
    return streams;
  }
}
