export { handlerOf } from './handler.js';
