import com.fasterxml.jackson.core.JsonProcessingException;
import java.io.IOException;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import phxqueue.ApiClient;
import phxqueue.ApiException;
import phxqueue.api.DefaultApi;
import phxqueue.model.Problem;

/** Calls a cluster through the generated client, and repeats a failed request on the next node. */
final class Cluster {
  /** How long a request is repeated. */
  private static final Duration RETRY_TIME = Duration.ofMinutes(2);
  /** The time limit of one attempt. It must be longer than the wait of a receive. */
  private static final Duration ATTEMPT_TIME = Duration.ofSeconds(10);
  private static final long RETRY_PAUSE_MS = 1_000;

  /** A request that is safe to repeat. {@code repeated} is false only in its first attempt. */
  interface Request<T> {
    T send(DefaultApi api, boolean repeated) throws ApiException, Failure;
  }

  /** A request, or one element of a batch, has failed. One of its attempts may have taken effect all the same. */
  static final class Failure extends Exception {
    final boolean retryable;

    Failure(String code, String detail, boolean retryable) {
      super(code + ": " + detail);
      this.retryable = retryable;
    }

    Failure(Problem problem) {
      this(problem.getCode(), problem.getDetail(), problem.getRetryable());
    }
  }

  private final List<DefaultApi> nodes;
  private volatile int current;

  /** Takes the URLs of the nodes, separated by commas. */
  Cluster(String urls) {
    nodes = Arrays.stream(urls.split(",")).map(Cluster::connect).toList();
  }

  /** Throws the error of a result, if it has one. The generated client does not, because the status is 200. */
  static void check(Problem error) throws Failure {
    if (error != null) throw new Failure(error);
  }

  /** Repeats a request until it succeeds, fails for good, or has taken two minutes. */
  <T> T call(Request<T> request) throws Failure, InterruptedException {
    long deadline = System.nanoTime() + RETRY_TIME.toNanos();
    for (boolean repeated = false; ; repeated = true) {
      Failure failure;
      try {
        return request.send(nodes.get(current), repeated);
      } catch (ApiException exception) {
        failure = failureOf(exception);
      } catch (Failure ofResult) {
        failure = ofResult;
      }
      if (!failure.retryable || System.nanoTime() - deadline > 0) throw failure;
      System.err.println("retrying after " + failure.getMessage());
      current = (current + 1) % nodes.size();
      Thread.sleep(RETRY_PAUSE_MS);
    }
  }

  private static DefaultApi connect(String url) {
    var client = new ApiClient().setReadTimeout(ATTEMPT_TIME);
    client.updateBaseUri(url.strip().replaceAll("/$", ""));
    String key = System.getenv("PHXQUEUE_API_KEY");
    if (key != null) client.setRequestInterceptor(request -> request.header("Authorization", "Bearer " + key));
    return new DefaultApi(client);
  }

  private static Failure failureOf(ApiException exception) {
    int status = exception.getCode();
    if (status == 0) {
      return new Failure("no_reply", exception.getMessage(), exception.getCause() instanceof IOException);
    }
    try {
      Problem problem = ApiClient.createDefaultObjectMapper().readValue(exception.getResponseBody(), Problem.class);
      if (problem != null && problem.getRetryable() != null) return new Failure(problem);
    } catch (JsonProcessingException | IllegalArgumentException noProblem) {
      // A proxy has answered, so only the status is known.
    }
    return new Failure("http_" + status, exception.getMessage(), status == 429 || status >= 500);
  }
}
