// undici has type declarations for its index only.
declare module '#undici' {
  export { Pool as default } from 'undici';
}
