/** Keeps the keyboard's focus in the view. A browser drops it when its element is removed, such as a deleted row's button. */

/** Moves the focus to the view whenever its element disappears. Returns the function that ends this. */
export function keepFocusInView(): () => void {
  let focused: Node | null = null;
  const remember = (): void => {
    focused = document.activeElement;
  };
  const observer = new MutationObserver(() => {
    if (focused?.isConnected === false && document.activeElement === document.body)
      document.querySelector('main')?.focus({ preventScroll: true });
  });
  addEventListener('focusin', remember);
  observer.observe(document.body, { subtree: true, childList: true });
  return () => {
    removeEventListener('focusin', remember);
    observer.disconnect();
  };
}
