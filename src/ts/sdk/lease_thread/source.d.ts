// The text that scripts/build/sdk_libraries.mjs makes of program/main.ts.
declare module '#lease-thread' {
  const source: string;
  export default source;
}
