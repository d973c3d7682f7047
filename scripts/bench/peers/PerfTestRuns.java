import com.rabbitmq.perf.PerfTest;
import java.io.BufferedReader;
import java.io.InputStreamReader;

/** Runs RabbitMQ's PerfTest in one long-lived JVM, once per line of arguments. Each run's output ends with the line `done` or `failed`. */
public class PerfTestRuns {
  public static void main(String[] none) throws Exception {
    var lines = new BufferedReader(new InputStreamReader(System.in));
    for (String line; (line = lines.readLine()) != null; ) {
      int[] status = {0};
      PerfTest.main(line.split(" "), new PerfTest.PerfTestOptions().setSystemExiter(code -> status[0] |= code));
      System.out.println(status[0] == 0 ? "done" : "failed");
    }
    System.exit(0);
  }
}
