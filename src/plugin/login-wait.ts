/**
 * Signals that a login has begun to wait for a password hash, the guess limit, the delay of a refusal or a JWT key set.
 * These waits have their own bounds, and show neither overload nor a failing plugin, so admission control and plugin guards stop
 * counting the login.
 */
export class LoginWait {
  hasBegun = false
  #listeners: (() => void)[] = []

  begin(): void {
    this.hasBegun = true
    for (const listener of this.#listeners.splice(0)) listener()
  }

  /** Calls `listener` when the wait begins, or immediately if it has begun. */
  onBegin(listener: () => void): void {
    if (this.hasBegun) listener()
    else this.#listeners.push(listener)
  }
}
