import type { ComponentChildren, VNode } from 'preact'
import { useState } from 'preact/hooks'
import { Icon, type IconName } from './icon.tsx'
import { toast } from './toast.tsx'

interface ButtonProps {
  variant?: 'primary' | 'danger' | 'ghost'
  small?: boolean
  icon?: IconName
  /** The accessible name and tooltip. Required if the button has no text. */
  label?: string
  disabled?: boolean
  busy?: boolean
  submit?: boolean
  /** If the handler returns a promise, the button is busy until it settles, and a rejection is shown as a toast. */
  onClick?: () => unknown
  children?: ComponentChildren
}

export function Button(props: ButtonProps): VNode {
  const { variant = '', small, icon, label, disabled, submit, onClick, children } = props
  const [isRunning, setRunning] = useState(false)
  const isBusy = isRunning || props.busy === true
  const click = () => {
    const result = isBusy ? null : onClick?.()
    if (!(result instanceof Promise)) return
    setRunning(true)
    void result.catch((error: Error) => toast(error.message, 'bad')).finally(() => setRunning(false))
  }
  return (
    <button
      type={submit ? 'submit' : 'button'}
      class={`button ${variant} ${small ? 'small' : ''}`}
      aria-label={label}
      title={label}
      disabled={disabled}
      aria-busy={isBusy}
      onClick={click}
    >
      {icon && <Icon name={icon} />}
      {children}
    </button>
  )
}

export function CopyButton({ value, label = 'Copy' }: { value: string; label?: string }): VNode {
  const copy = async () => {
    if (!isSecureContext) throw new Error('The browser allows copying only over HTTPS. Select the text and copy it.')
    await navigator.clipboard.writeText(value)
    toast('Copied')
  }
  return <Button variant="ghost" small icon="copy" label={label} onClick={copy} />
}
