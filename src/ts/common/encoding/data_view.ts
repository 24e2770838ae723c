/** Wraps bytes in a DataView, without a copy. A view is an allocation, so make one for a buffer and reuse it. */
export function viewOf({ buffer, byteOffset, byteLength }: Uint8Array): DataView {
  return new DataView(buffer, byteOffset, byteLength);
}
