// Checks that the committed declarations of the addon match the Rust sources.
import { readFileSync } from 'node:fs';
import test from 'ava';
import { loadNative } from '../../../src/ts/common/addon/loader.js';

const native = loadNative();
const declarations = readFileSync('src/ts/common/addon/generated/addon.ts', 'utf8');
const declared = (pattern: RegExp): string[] => [...declarations.matchAll(pattern)].map(([, name = '']) => name).sort();

if ('binding' in native) {
  test('the declarations name exactly the exports and methods of the built addon', (t) => {
    const methods = Object.getOwnPropertyNames(native.binding.NativeLog.prototype);
    t.deepEqual(declared(/^export (?:declare )?(?:class|const|function) (\w+)/gm), Object.keys(native.binding).sort());
    t.deepEqual(declared(/^ {2}(\w+)\(/gm), methods.filter((name) => name !== 'constructor').sort());
  });
} else {
  test.skip(`the declarations match the addon: ${native.reason}`, () => undefined);
}
