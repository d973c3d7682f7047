import com.fasterxml.jackson.databind.*;
import java.io.*;
import java.nio.charset.StandardCharsets;
import java.util.*;
import java.util.concurrent.Callable;
import org.apache.avro.*;
import org.apache.avro.generic.*;
import org.apache.avro.io.*;

/** Reads one case per line, and responds with a `JavaResult` (see peers.ts). */
public class Peer {
  static final int SAMPLES = 4;
  /** The fast reader is a second implementation of schema resolution. The comparison uses the original one. */
  static final GenericData DATA = new GenericData().setFastReaderEnabled(false);

  public static void main(String[] arguments) throws IOException {
    var mapper = new ObjectMapper();
    var lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    for (String line; (line = lines.readLine()) != null; ) {
      System.out.write((mapper.writeValueAsString(respond(mapper.readTree(line))) + "\n").getBytes(StandardCharsets.UTF_8));
      System.out.flush();
    }
  }

  static Object respond(JsonNode request) throws IOException {
    var parsedWriter = attempt(() -> parse(request.get("writer")));
    var parsedReader = attempt(() -> parse(request.get("reader")));
    var writer = (Schema) parsedWriter.remove("value");
    var reader = (Schema) parsedReader.remove("value");
    var random = new SplittableRandom(request.get("seed").asLong());
    var samples = new ArrayList<Object>();
    while (writer != null && samples.size() < SAMPLES) samples.add(sample(writer, reader, Values.generate(writer, random, 0)));
    return Map.of(
        "writer", parsedWriter,
        "reader", parsedReader,
        "backward", attempt(() -> isCompatible(reader, writer)),
        "forward", attempt(() -> isCompatible(writer, reader)),
        "samples", samples);
  }

  static Schema parse(JsonNode source) {
    var parser = new Schema.Parser().setValidateDefaults(false);
    for (var dependency : source.get("dependencies")) parser.parse(dependency.get("text").asText());
    return parser.parse(source.get("text").asText());
  }

  static boolean isCompatible(Schema reader, Schema writer) {
    return SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getResult().getIncompatibilities().isEmpty();
  }

  static Object sample(Schema writer, Schema reader, Object value) throws IOException {
    var bytes = encode(writer, value, false);
    var input = DecoderFactory.get().binaryDecoder(bytes, null);
    return Map.of(
        "bytes", bytes,
        "blocks", encode(writer, value, true),
        "datum", Values.describe(writer, value),
        "resolved", attempt(() -> Values.describe(reader, new GenericDatumReader<Object>(writer, reader, DATA).read(null, input))));
  }

  static byte[] encode(Schema schema, Object value, boolean inBlocks) throws IOException {
    var output = new ByteArrayOutputStream();
    var factory = new EncoderFactory().configureBlockSize(64);
    var encoder = inBlocks ? factory.blockingBinaryEncoder(output, null) : factory.binaryEncoder(output, null);
    new GenericDatumWriter<Object>(schema, DATA).write(value, encoder);
    encoder.flush();
    return output.toByteArray();
  }

  static Map<String, Object> attempt(Callable<Object> action) {
    try {
      return new HashMap<>(Map.of("value", action.call()));
    } catch (Exception | AssertionError | StackOverflowError error) {
      return new HashMap<>(Map.of("error", error instanceof StackOverflowError ? "stack overflow in " + error.getStackTrace()[100] : error.toString()));
    }
  }
}
