// The bundle that scripts/build_sdk_libraries.mjs makes of the client of the package ws.
declare module '#ws' {
  export { WebSocket as default } from 'ws';
}
