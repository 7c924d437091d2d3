/** Recognizes EMQX's `acl.conf`, which FlockMQ does not read, so that its readers can name the cause. */

export const EMQX_ACL =
  'this is an EMQX acl.conf, which FlockMQ does not read; write its entries as user roles (`flockmq roles set`) or as a YAML ACL file'

/** Matches the start of a rule, which is an Erlang term such as `{allow, all}.`, or of a `%%` comment. */
const START = /^[ \t]*(?:\{\s*(?:allow|deny)\s*,|%{2,}(?:[\s-]|$))/

/** True if the first line that is not blank or a `#` or `%` comment is in the syntax of EMQX's `acl.conf`. */
export function isEmqxAcl(text: string): boolean {
  const first = /^[ \t]*(?!% )[^#\s]/m.exec(text)
  return first !== null && START.test(text.slice(first.index, first.index + 200))
}
