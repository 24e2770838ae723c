/**
 * Builds JSON schemas that carry TypeBox's static types. It stands in for TypeBox's own builder, whose several hundred
 * modules would double the gateway's start-up time.
 */
import type {
  Static,
  TArray,
  TBoolean,
  TInteger,
  TNumber,
  TObject,
  TOptional,
  TProperties,
  TSchema,
  TString,
  TUnion,
  TUnsafe,
} from 'typebox';

export type { Static, TObject, TProperties, TSchema, TUnsafe };

/** Further keywords of a schema, such as `description` or `maximum`. */
type Keywords = Readonly<Record<string | symbol, unknown>>;

const OPTIONAL = new WeakSet<object>();

/** Attaches a static type, which exists only at compile time. */
function typed<Schema>(keywords: object): Schema {
  return keywords as Schema;
}

/** The builders, named as in TypeBox. An object refuses the properties that it does not list. */
export const Type = {
  String: (keywords?: Keywords): TString => typed({ type: 'string', ...keywords }),
  Integer: (keywords?: Keywords): TInteger => typed({ type: 'integer', ...keywords }),
  Number: (keywords?: Keywords): TNumber => typed({ type: 'number', ...keywords }),
  Boolean: (keywords?: Keywords): TBoolean => typed({ type: 'boolean', ...keywords }),
  Enum: <const Value extends string>(values: readonly Value[], keywords?: Keywords): TUnsafe<Value> =>
    typed({ type: 'string', enum: values, ...keywords }),
  Array: <Item extends TSchema>(items: Item, keywords?: Keywords): TArray<Item> =>
    typed({ type: 'array', items, ...keywords }),
  Record: <Value extends TSchema>(values: Value, keywords?: Keywords): TUnsafe<Record<string, Static<Value>>> =>
    typed({ type: 'object', additionalProperties: values, ...keywords }),
  Union: <Members extends TSchema[]>(anyOf: [...Members], keywords?: Keywords): TUnion<Members> =>
    typed({ anyOf, ...keywords }),
  Nullable: <Schema extends TSchema>(schema: Schema): TUnsafe<Static<Schema> | null> =>
    typed({ ...schema, type: [Reflect.get(schema, 'type'), 'null'] }),

  Optional<Schema extends TSchema>(schema: Schema): TOptional<Schema> {
    const copy = { ...schema };
    OPTIONAL.add(copy);
    return typed(copy);
  },

  Object<Properties extends TProperties>(properties: Properties, keywords?: Keywords): TObject<Properties> {
    const required = Object.entries(properties).flatMap(([name, schema]) => (OPTIONAL.has(schema) ? [] : [name]));
    return typed({ type: 'object', properties, required, additionalProperties: false, ...keywords });
  },

  /** Makes each of these properties optional. */
  AllOptional<Properties extends TProperties>(
    properties: Properties,
  ): { [Name in keyof Properties]: TOptional<Properties[Name]> } {
    return typed(Object.fromEntries(Object.entries(properties).map(([name, schema]) => [name, Type.Optional(schema)])));
  },
};
