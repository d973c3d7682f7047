import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig.InternalConfig;
import org.apache.kafka.streams.TopologyTestDriver;
import org.apache.kafka.streams.kstream.EmitStrategy;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.JoinWindows;
import org.apache.kafka.streams.kstream.KStream;
import org.apache.kafka.streams.kstream.KTable;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.SessionWindows;
import org.apache.kafka.streams.kstream.StreamJoined;
import org.apache.kafka.streams.kstream.Suppressed;
import org.apache.kafka.streams.kstream.Suppressed.BufferConfig;
import org.apache.kafka.streams.kstream.TimeWindows;
import org.apache.kafka.streams.kstream.ValueJoiner;
import org.apache.kafka.streams.kstream.Windowed;
import org.apache.kafka.streams.state.BuiltInDslStoreSuppliers;
import org.apache.kafka.streams.state.Stores;

/** The Java side of `kafka-streams.ts`. Reads one stream per line, and prints its final results. Its argument is the state directory. */
public class FinalResults {
  record Shape(String kind, long size, long every, long grace) {}

  record Event(int id, String side, String key, long time) {}

  record Request(Shape shape, List<Event> events, String sessions) {}

  private static final Duration LONG = Duration.ofDays(1);

  public static void main(String[] args) throws IOException {
    var json = new ObjectMapper();
    var settings = new Properties();
    settings.put("application.id", "comparison");
    settings.put("state.dir", args[0]);
    settings.put("default.key.serde", Serdes.StringSerde.class);
    settings.put("default.value.serde", Serdes.StringSerde.class);
    settings.put("dsl.store.suppliers.class", BuiltInDslStoreSuppliers.InMemoryDslStoreSuppliers.class);
    settings.put("statestore.cache.max.bytes", 0);
    // By default, these results wait for the wall clock, which stands still in the driver.
    settings.put(InternalConfig.EMIT_INTERVAL_MS_KSTREAMS_OUTER_JOIN_SPURIOUS_RESULTS_FIX, 0L);
    settings.put(InternalConfig.EMIT_INTERVAL_MS_KSTREAMS_WINDOWED_AGGREGATION, 0L);
    for (String line; (line = IO.readln()) != null; )
      IO.println(json.writeValueAsString(run(json.readValue(line, Request.class), settings)));
  }

  private static List<String> run(Request request, Properties settings) {
    var builder = new StreamsBuilder();
    results(builder, request).to("results");
    try (var driver = new TopologyTestDriver(builder.build(), settings)) {
      var text = new StringSerializer();
      for (var event : request.events) driver.createInputTopic(event.side, text, text).pipeInput(event.key, "" + event.id, event.time);
      var output = driver.createOutputTopic("results", new StringDeserializer(), new StringDeserializer());
      return output.readKeyValuesToList().stream().map(result -> result.key + " " + result.value).toList();
    }
  }

  private static KStream<String, String> results(StreamsBuilder builder, Request request) {
    var shape = request.shape;
    var size = Duration.ofMillis(shape.size);
    var grace = Duration.ofMillis(shape.grace);
    KStream<String, String> left = builder.stream("left");
    return switch (shape.kind) {
      case "tumbling", "hopping" -> described(left.groupByKey(Grouped.with(Serdes.String(), Serdes.String()))
          .windowedBy(TimeWindows.ofSizeAndGrace(size, grace).advanceBy(Duration.ofMillis(shape.every)))
          .reduce(FinalResults::both)
          .suppress(Suppressed.untilWindowCloses(BufferConfig.unbounded())));
      case "sessions" -> described(sessions(left, size, grace, request.sessions));
      case "inner join", "left join" -> {
        KStream<String, String> right = builder.stream("right");
        var windows = JoinWindows.ofTimeDifferenceAndGrace(size, grace);
        var stores = StreamJoined.with(Serdes.String(), Serdes.String(), Serdes.String()).withLoggingDisabled();
        ValueJoiner<String, String, String> pair = (one, other) -> one + "+" + other;
        yield shape.kind.equals("left join") ? left.leftJoin(right, pair, windows, stores) : left.join(right, pair, windows, stores);
      }
      default -> throw new IllegalArgumentException("unknown kind " + shape.kind);
    };
  }

  /** `main.ts` describes the modes. */
  private static KTable<Windowed<String>, String> sessions(KStream<String, String> input, Duration gap, Duration grace, String mode) {
    var windowed = input.groupByKey(Grouped.with(Serdes.String(), Serdes.String()))
        .windowedBy(SessionWindows.ofInactivityGapAndGrace(gap, grace));
    return switch (mode) {
      case "suppress" -> windowed.reduce(FinalResults::both).suppress(Suppressed.untilWindowCloses(BufferConfig.unbounded()));
      // With the default retention, the store drops a session before it is emitted.
      case "emit-on-close" -> windowed
          .emitStrategy(EmitStrategy.onWindowClose())
          .reduce(FinalResults::both, Materialized.as(Stores.inMemorySessionStore("sessions", LONG.multipliedBy(10))));
      case "settled" -> windowed
          .reduce(FinalResults::both, Materialized.as(Stores.inMemorySessionStore("sessions", gap.plus(grace).plusMillis(1))))
          .suppress(Suppressed.untilTimeLimit(LONG, BufferConfig.unbounded()));
      default -> throw new IllegalArgumentException("unknown mode " + mode);
    };
  }

  private static String both(String ids, String more) {
    return ids + "," + more;
  }

  /** A window without a value is a session that has become part of another one. */
  private static KStream<String, String> described(KTable<Windowed<String>, String> windows) {
    return windows.toStream()
        .filter((window, ids) -> ids != null)
        .map((window, ids) -> KeyValue.pair(window.key(), window.window().start() + ".." + window.window().end() + " " + sorted(ids)));
  }

  private static String sorted(String ids) {
    return String.join(",", List.of(ids.split(",")).stream().map(Integer::valueOf).sorted().map(String::valueOf).toList());
  }
}
