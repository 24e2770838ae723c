/** Both log engines open the data folders that release 0.1.0 wrote, without losing anything. */

