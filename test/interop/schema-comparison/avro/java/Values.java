import java.math.*;
import java.nio.*;
import java.time.*;
import java.time.format.DateTimeFormatter;
import java.time.temporal.TemporalAccessor;
import java.util.*;
import org.apache.avro.*;
import org.apache.avro.data.TimeConversions.*;
import org.apache.avro.generic.*;

/** Generates edge values of a schema, and describes a value as a `Datum` (see datum.ts). */
class Values {
  static final GenericData LOGICAL = new GenericData();
  /** Many of these look like the JSON of another type. */
  static final List<String> STRINGS =
      List.of("", "A", "valueOf", "NaN", "AA==", "19.90", "1970-01-01", "1970-01-01T00:00:00.000Z", "\u00e4\ud83d\ude00\"\\\n\0", "\ufeff\ufffd", "x".repeat(64), "T1");
  static final List<String> KEYS = List.of("a", "b", "", "__proto__", "constructor", "@type", "map", "string", "int", "null", "\u00df");
  static final List<Double> DOUBLES = List.of(0.0, -0.0, 1.0, 0.1, 19.9, 1e20, 1e21, 0x1p63, Double.NaN, Double.MIN_VALUE, Double.MAX_VALUE, -1 / 0.0);

  static {
    List.<Conversion<?>>of(
            new Conversions.DecimalConversion(), new Conversions.BigDecimalConversion(), new Conversions.UUIDConversion(),
            new Conversions.DurationConversion(), new DateConversion(), new TimeMillisConversion(), new TimeMicrosConversion(),
            new TimestampMillisConversion(), new TimestampMicrosConversion(), new TimestampNanosConversion(),
            new LocalTimestampMillisConversion(), new LocalTimestampMicrosConversion(), new LocalTimestampNanosConversion())
        .forEach(LOGICAL::addLogicalTypeConversion);
  }

  static <T> T pick(SplittableRandom random, List<T> from) {
    return from.get(random.nextInt(from.size()));
  }

  static Object generate(Schema schema, SplittableRandom random, int depth) {
    var logical = schema.getLogicalType();
    if (logical != null && logical.getName().endsWith("decimal"))
      return Conversions.convertToRawType(decimal(logical, random), schema, logical, LOGICAL.getConversionFor(logical));
    int count = depth > 5 ? 0 : random.nextInt(3);
    switch (schema.getType()) {
      case RECORD:
        var record = new GenericData.Record(schema);
        for (var field : schema.getFields()) record.put(field.pos(), generate(field.schema(), random, depth + 1));
        return record;
      case ARRAY:
        var items = new ArrayList<Object>();
        while (count-- > 0) items.add(generate(schema.getElementType(), random, depth + 1));
        return items;
      case MAP:
        var map = new LinkedHashMap<String, Object>();
        while (count-- > 0) map.put(pick(random, KEYS), generate(schema.getValueType(), random, depth + 1));
        return map;
      case UNION: return depth > 5 && schema.isNullable() ? null : generate(pick(random, schema.getTypes()), random, depth + 1);
      case ENUM: return new GenericData.EnumSymbol(schema, pick(random, schema.getEnumSymbols()));
      case FIXED: return new GenericData.Fixed(schema, bytes(random, schema.getFixedSize()));
      case BYTES: return ByteBuffer.wrap(bytes(random, count));
      case STRING: return pick(random, STRINGS);
      case INT: return (int) integer(random, 32);
      case LONG: return integer(random, 64);
      case FLOAT: return random.nextBoolean() ? pick(random, DOUBLES).floatValue() : (float) Math.scalb(random.nextDouble(), random.nextInt(-150, 128));
      case DOUBLE: return random.nextBoolean() ? pick(random, DOUBLES) : Math.scalb(random.nextDouble(), random.nextInt(-90, 90));
      case BOOLEAN: return random.nextBoolean();
      default: return null;
    }
  }

  static long integer(SplittableRandom random, int bits) {
    long edge = (1L << random.nextInt(bits)) + random.nextInt(-1, 2);
    return pick(random, List.of(random.nextLong(-1, 2), edge, -edge, random.nextLong() >> random.nextInt(64 - bits, 64)));
  }

  static byte[] bytes(SplittableRandom random, int size) {
    var bytes = new byte[size];
    if (random.nextBoolean()) random.nextBytes(bytes);
    return bytes;
  }

  static BigDecimal decimal(LogicalType logical, SplittableRandom random) {
    var unscaled = BigInteger.valueOf(integer(random, 64)).pow(random.nextInt(1, 3));
    if (!(logical instanceof LogicalTypes.Decimal)) return new BigDecimal(unscaled, pick(random, List.of(0, 1, 2, 30, -3, 2000)));
    var type = (LogicalTypes.Decimal) logical;
    return new BigDecimal(unscaled.remainder(BigInteger.TEN.pow(type.getPrecision())), type.getScale());
  }

  static Map<String, Object> typeOf(Schema schema) {
    var datum = new HashMap<String, Object>(Map.of("type", schema.getType().getName(), "name", schema.getFullName()));
    if (schema.getLogicalType() != null && schema.getType() != Schema.Type.STRING) datum.put("logical", schema.getLogicalType().getName());
    return datum;
  }

  static Object describe(Schema schema, Object value) {
    var datum = typeOf(schema);
    var members = new ArrayList<Object>();
    datum.put("members", members);
    switch (schema.getType()) {
      case RECORD:
        for (var field : schema.getFields()) members.add(List.of(field.name(), describe(field.schema(), ((IndexedRecord) value).get(field.pos()))));
        break;
      case ARRAY:
        for (var item : (List<?>) value) members.add(List.of("", describe(schema.getElementType(), item)));
        break;
      case MAP:
        ((Map<?, ?>) value).forEach((key, item) -> members.add(List.of(key.toString(), describe(schema.getValueType(), item))));
        break;
      case UNION:
        datum.put("branches", schema.getTypes().stream().map(Values::typeOf).toArray());
        datum.put("branch", describe(schema.getTypes().get(Peer.DATA.resolveUnion(schema, value)), value));
        break;
      case FIXED: datum.put("text", ((GenericFixed) value).bytes()); break;
      case BYTES: datum.put("text", ((ByteBuffer) value).duplicate()); break;
      case FLOAT: datum.put("text", String.valueOf(((Float) value).doubleValue())); break;
      default: datum.put("text", String.valueOf(value));
    }
    if (datum.containsKey("logical")) {
      var readable = Peer.attempt(() -> readable(schema, value)).get("value");
      if (readable != null) datum.put("readable", readable);
    }
    return datum;
  }

  /** Converts with Avro's own conversion, and prints the result in the form that the manual specifies. Throws if there is no such form. */
  static Object readable(Schema schema, Object value) {
    var logical = schema.getLogicalType();
    var converted = Conversions.convertToLogicalType(value, schema, logical, LOGICAL.getConversionFor(logical));
    if (converted instanceof BigDecimal) {
      var decimal = (BigDecimal) converted;
      return decimal.scale() < 0 || decimal.scale() > 1000 ? decimal.unscaledValue() + "e" + -decimal.scale() : decimal.toPlainString();
    }
    if (converted instanceof org.apache.avro.util.TimePeriod) {
      var period = (org.apache.avro.util.TimePeriod) converted;
      return Map.of("months", period.getMonths(), "days", period.getDays(), "milliseconds", period.getMillis());
    }
    if (converted instanceof UUID || converted instanceof LocalDate) return converted.toString();
    var time = "HH:mm:ss." + "S".repeat(logical.getName().endsWith("millis") ? 3 : logical.getName().endsWith("micros") ? 6 : 9);
    var pattern = converted instanceof LocalTime ? time : "uuuu-MM-dd'T'" + time + (converted instanceof Instant ? "'Z'" : "");
    return DateTimeFormatter.ofPattern(pattern).withZone(ZoneOffset.UTC).format((TemporalAccessor) converted);
  }
}
