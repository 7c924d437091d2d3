/** Checks for forms that only put their input into the URL, so that no request can reject it when it is submitted. */

export function topicProblem(topic: string): string | null {
  return /[#+]/.test(topic) ? 'A topic cannot contain the wildcards + and #.' : null
}

export function filterProblem(filter: string): string | null {
  const isValid = (level: string, i: number, all: string[]) =>
    level === '+' || (level === '#' && i === all.length - 1) || !/[#+]/.test(level)
  return filter.split('/').every(isValid) ? null : 'A wildcard must be a whole level, and # must be the last level.'
}

export function tenantProblem(tenant: string): string | null {
  return /^[\w.:@-]{0,64}$/.test(tenant) ? null : 'A tenant name has 1 to 64 letters, digits and _ . : @ -'
}
