/**
 * Like `Promise.try`, which Node.js 20 lacks: an exception becomes a rejection. Unlike an async function, it passes a
 * promise on without wrapping it, which matters on the path of every message.
 */
export function tryPromise<Result>(run: () => Result | Promise<Result>): Promise<Result> {
  try {
    return Promise.resolve(run());
  } catch (error) {
    return Promise.reject(error);
  }
}
