// Stands in for Node's types, which the gateway's declarations refer to. They would let the console use `Buffer` and
// `process`, which a browser lacks.
export {};
