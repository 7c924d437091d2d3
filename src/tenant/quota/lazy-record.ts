/**
 * Returns a factory of records that create each value when it is first read. Most tenants use few of their quotas, and
 * all of them together would take 7 KiB.
 *
 * Hot path: the records of one factory share a shape, and a read is one array access.
 */
export function lazyRecords<Name extends string, Owner, Value>(
  names: readonly Name[],
  create: (owner: Owner, name: Name) => Value,
): (owner: Owner) => Readonly<Record<Name, Value>> {
  class LazyRecord {
    readonly owner: Owner
    readonly values = new Array<Value | undefined>(names.length)

    constructor(owner: Owner) {
      this.owner = owner
    }
  }
  for (const [index, name] of names.entries()) {
    Object.defineProperty(LazyRecord.prototype, name, {
      get(this: LazyRecord): Value {
        return (this.values[index] ??= create(this.owner, name))
      },
    })
  }
  return (owner) => new LazyRecord(owner) as unknown as Record<Name, Value>
}
