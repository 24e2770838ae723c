// Runs the arm64 addon of `npm run pack:prebuilt` on an emulated processor.
import { join } from 'node:path';
import { checkAddon, INSTALLERS } from '../prebuilt_setup.js';
import { onPath, testWith, tool } from '../project.js';

testWith([...INSTALLERS, 'mmdebstrap', 'qemu-aarch64-static'], 'the arm64 addon runs under QEMU', (t) =>
  checkAddon(t, 'linux-arm64', async () => {
    const root = await tool('node_arm64');
    const lib = join(root, 'usr/lib/aarch64-linux-gnu');
    const loader = [join(lib, 'ld-linux-aarch64.so.1'), '--library-path', lib];
    return [onPath('qemu-aarch64-static') ?? '', '-L', root, ...loader, join(root, 'usr/bin/node')];
  }),
);
