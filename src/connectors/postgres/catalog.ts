/** Reads a table's definition from the system catalogs, which needs no privilege on the table. */
import type { TimeType } from './device-time.ts'
import type { TypeGroup } from './parameters.ts'
import type { Session } from './session.ts'

export interface Column {
  name: string
  /**
   * The type as SQL, without its domain and length. An explicit cast to `varchar(5)` would truncate a longer value,
   * whereas the assignment in an INSERT rejects it.
   */
  type: string
  /** The same with its length or precision. */
  sizedType: string
  /** The OID of the declared type. */
  typeId: string
  /** The name of the declared type, as the errors of a domain give it. */
  typeName: string
  group: TypeGroup
  /** The date or time type of the column, or of the items of its arrays or ranges. */
  timeType: TimeType | null
  isNotNull: boolean
  hasDefault: boolean
  isGenerated: boolean
  /** Whether it is generated from other columns. */
  isComputed: boolean
  /** Whether a partition key at any level uses the column, also in an expression. */
  isPartitionKey: boolean
  mayInsert: boolean
}

export interface UniqueIndex {
  name: string
  /** The key columns, with null for an expression. */
  columns: (string | null)[]
  /** False for a partial index, and for one whose creation has not completed. */
  coversAllRows: boolean
  /** Whether `ON CONFLICT DO NOTHING` can use it: it is neither deferrable nor an exclusion constraint. */
  isArbiter: boolean
}

export interface Table {
  /** The type of its rows, as SQL. */
  rowType: string
  /** The session's `TimeZone`, or `UTC` if it is equivalent to that. */
  timeZone: string
  columns: Column[]
  /** Includes exclusion constraints. */
  uniqueIndexes: UniqueIndex[]
  /** Whether rules may redirect an inserted row, as in a view. */
  hasRules: boolean
  /** Whether a trigger may fill in columns of an inserted row. */
  hasBeforeTrigger: boolean
  /** True if row-level security applies to this user, and no policy allows an INSERT. */
  lacksPolicy: boolean
}

const DESCRIBE = `
SELECT
  c.reltype::regtype::text AS "rowType",
  CASE WHEN '2025-01-01'::timestamptz = '2025-01-01Z' AND '2025-07-01'::timestamptz = '2025-07-01Z'
    THEN 'UTC' ELSE current_setting('TimeZone') END AS "timeZone",
  (SELECT coalesce(json_agg(json_build_object(
      'name', a.attname,
      'type', format_type(b.oid, -1),
      'sizedType', format_type(b.oid, greatest(a.atttypmod, t.typtypmod)),
      'typeId', a.atttypid,
      'typeName', t.typname,
      'timeType', (
        WITH RECURSIVE parts AS (
          SELECT b.oid
          UNION SELECT coalesce(nullif(p.typbasetype, 0), nullif(p.typelem, 0), (
            -- rngmultitypid exists from PostgreSQL 14 on.
            SELECT rngsubtype FROM pg_range r WHERE p.oid::text IN (rngtypid::text, to_jsonb(r) ->> 'rngmultitypid')
          )) FROM pg_type p JOIN parts USING (oid)
        ) SELECT typname FROM pg_type WHERE oid = ANY (ARRAY(SELECT oid FROM parts)) AND oid = ANY ('{date,time,timetz,timestamp,timestamptz}'::regtype[]::oid[])
      ),
      'group', CASE
        WHEN b.oid = 'bytea'::regtype THEN 'bytes'
        WHEN b.oid IN ('json'::regtype, 'jsonb'::regtype) THEN 'json'
        WHEN b.oid IN ('int2'::regtype, 'int4'::regtype, 'int8'::regtype) THEN 'integer'
        ELSE CASE b.typcategory WHEN 'S' THEN 'text' WHEN 'N' THEN 'number' WHEN 'D' THEN 'time' WHEN 'A' THEN 'array' ELSE 'other' END
      END,
      'isNotNull', a.attnotnull,
      'hasDefault', a.atthasdef OR a.attidentity <> '' OR t.typdefault IS NOT NULL,
      'isGenerated', a.attgenerated <> '' OR a.attidentity = 'a',
      'isComputed', a.attgenerated <> '',
      'isPartitionKey', c.relkind = 'p' AND EXISTS (
        SELECT FROM pg_partitioned_table p
        JOIN pg_attribute k ON k.attrelid = p.partrelid AND k.attname = a.attname
        WHERE c.oid IN (SELECT pg_partition_ancestors(p.partrelid))
          AND (k.attnum = ANY (p.partattrs) OR p.partexprs::text LIKE '%:varattno ' || k.attnum || ' %')
      ),
      'mayInsert', has_column_privilege(c.oid, a.attnum, 'INSERT')
    ) ORDER BY a.attnum), '[]')
    FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid, LATERAL (
      WITH RECURSIVE chain AS (
        SELECT t.oid, t.typbasetype, t.typcategory
        UNION ALL SELECT p.oid, p.typbasetype, p.typcategory FROM pg_type p JOIN chain ON p.oid = chain.typbasetype
      ) SELECT * FROM chain WHERE typbasetype = 0
    ) b
    WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
  ) AS "columns",
  (SELECT coalesce(json_agg(json_build_object(
      'name', (SELECT relname FROM pg_class WHERE oid = i.indexrelid),
      'columns', ARRAY(
        SELECT (SELECT attname FROM pg_attribute WHERE attrelid = c.oid AND attnum = i.indkey[n])
        FROM generate_series(0, i.indnkeyatts - 1) n
      ),
      'coversAllRows', i.indisunique AND i.indisvalid AND i.indpred IS NULL,
      'isArbiter', i.indisunique AND i.indimmediate
    )), '[]')
    FROM pg_index i WHERE i.indrelid = c.oid AND (i.indisunique OR i.indisexclusion)
  ) AS "uniqueIndexes",
  c.relhasrules AS "hasRules",
  EXISTS (
    SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgtype & 7 = 7 -- BEFORE INSERT FOR EACH ROW
  ) AS "hasBeforeTrigger",
  row_security_active(c.oid) AND NOT EXISTS (
    SELECT FROM pg_policy, unnest(polroles) member
    WHERE polrelid = c.oid AND polpermissive AND polcmd IN ('a', '*') AND CASE member WHEN 0 THEN true ELSE pg_has_role(member, 'USAGE') END
  ) AS "lacksPolicy"
FROM pg_class c`

/**
 * Returns null if the table does not exist.
 * @param name the quoted name, which is resolved with the user's `search_path`
 */
export async function describeTable(session: Session, name: string): Promise<Table | null> {
  return (await session.run<Table>(`${DESCRIBE} WHERE c.oid = to_regclass($1)`, [name]))[0] ?? null
}

/** Describes a table that an error names. It may be a partition or the table behind a view, in a schema that the user may not use. */
export async function describeNamedTable(session: Session, schema: string, table: string): Promise<Table | null> {
  const query = `${DESCRIBE} JOIN pg_namespace s ON s.oid = c.relnamespace WHERE s.nspname = $1 AND c.relname = $2`
  return (await session.run<Table>(query, [schema, table]))[0] ?? null
}

/** Returns the columns that a constraint uses. */
export async function constraintColumns(
  session: Session,
  schema: string,
  table: string,
  name: string,
): Promise<string[]> {
  const query = `SELECT attname FROM pg_constraint
    JOIN pg_class c ON c.oid = conrelid JOIN pg_namespace s ON s.oid = c.relnamespace
    JOIN pg_attribute ON attrelid = conrelid AND attnum = ANY (conkey)
    WHERE s.nspname = $1 AND c.relname = $2 AND conname = $3`
  return (await session.run<{ attname: string }>(query, [schema, table, name])).map(({ attname }) => attname)
}

/** @param schema null for the first schema of the user's `search_path` */
export async function mayCreateIn(session: Session, schema: string | null): Promise<boolean> {
  const query = "SELECT has_schema_privilege(coalesce($1, current_schema()), 'CREATE') AS allowed"
  return (await session.run<{ allowed: boolean | null }>(query, [schema]))[0]!.allowed === true
}
