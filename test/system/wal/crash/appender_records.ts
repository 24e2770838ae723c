/** The appender's entry n goes to group n % APPENDER_GROUPS. */
export const APPENDER_GROUPS = 3;

/** Number of recent entries that the appender's periodic truncation keeps. */
export const APPENDER_KEPT = 30;

/** The body of the appender's entry with this number. */
export function appenderBody(number: number): string {
  return `${number} `.repeat(number % 200);
}
