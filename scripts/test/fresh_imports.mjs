// Module hooks of worker.mjs. Each test file gets its own copies of `ava` and of the helpers in test/, which keep state
// and declare hooks. The product and the packages are loaded once.
const TESTS = new URL('../../dist/test/', import.meta.url).href;

/** Passes the query of a test file's URL on to the test modules that it imports. */
export async function resolve(specifier, context, next) {
  const { parentURL = '' } = context;
  if (!parentURL.startsWith(TESTS)) return next(specifier, context);
  const { search } = new URL(parentURL);
  if (specifier === 'ava') {
    const source = `export default globalThis[Symbol.for('ava')]; // ${search}`;
    return { url: `data:text/javascript,${encodeURIComponent(source)}`, shortCircuit: true };
  }
  const resolved = await next(specifier, context);
  const is_helper = resolved.url.startsWith(TESTS) && !resolved.url.includes('?');
  return is_helper ? { ...resolved, url: resolved.url + search } : resolved;
}
