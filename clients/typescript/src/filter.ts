// Values in the text of a filter.

import { Invalid } from "./errors.js";

export type FilterValue = string | number | bigint | boolean;

const QUOTED_OR_PLACEHOLDER = /'[^']*'?|"[^"]*"?|\?/g;

function literal(value: unknown): string {
  if (typeof value === "string") return `'${value.replaceAll("'", "''")}'`;
  if (typeof value === "boolean" || typeof value === "bigint" || (typeof value === "number" && Number.isFinite(value))) return String(value);
  throw new Invalid("a value of a filter must be a string, a finite number, a boolean, or an array of those that is not empty");
}

/**
 * Replaces each `?` of a filter with a value, so that a user's text stays text. An array is a list for `IN ?`.
 * A `?` in quotes stays.
 */
export function bind(where: string, ...values: readonly (FilterValue | readonly FilterValue[])[]): string {
  const count = where.match(QUOTED_OR_PLACEHOLDER)?.filter((part) => part === "?").length ?? 0;
  if (count !== values.length) throw new Invalid(`the filter has ${count} placeholders, but ${values.length} values`);
  const literals = values.map((value) => Array.isArray(value) && value.length > 0 ? `(${value.map(literal).join(", ")})` : literal(value));
  return where.replace(QUOTED_OR_PLACEHOLDER, (part) => part === "?" ? literals.shift() ?? "" : part);
}
