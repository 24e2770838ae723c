// The bundle that scripts/build/sdk_libraries.mjs makes of the package ws.
declare module '#ws' {
  import { WebSocket, WebSocketServer } from 'ws';

  const bundle: typeof WebSocket & { readonly WebSocketServer: typeof WebSocketServer };
  export default bundle;
}
