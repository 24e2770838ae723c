/** Folder of the log within a replica's data folder. */
export const LOG_FOLDER = 'log';
