/** Thrown when a simulation violates an invariant. */
export class Violation extends Error {
  override name = 'Violation'
}
