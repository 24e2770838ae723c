/** A handler module whose default export is not a function. */
export default 'a text';
