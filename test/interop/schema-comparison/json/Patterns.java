import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.util.regex.Pattern;
import java.util.regex.PatternSyntaxException;

/** Each line has a pattern and values, URL-encoded. The response has a 1 or 0 for each value, or is "refused". */
public class Patterns {
  public static void main(String[] arguments) {
    new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> System.out.println(verdicts(line.split(" ", -1))));
  }

  private static String verdicts(String[] words) {
    try {
      Pattern pattern = Pattern.compile(decode(words[0]));
      StringBuilder result = new StringBuilder();
      for (int at = 1; at < words.length; at++) result.append(pattern.matcher(decode(words[at])).find() ? '1' : '0');
      return result.toString();
    } catch (PatternSyntaxException error) {
      return "refused";
    }
  }

  private static String decode(String word) {
    return URLDecoder.decode(word, StandardCharsets.UTF_8);
  }
}
