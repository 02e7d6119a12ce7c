/* The emulated board has 4 MiB of each, but these limits model a small microcontroller. The
   flash must also hold the build at opt-level 3 that no_panic.py inspects. */
MEMORY
{
  FLASH : ORIGIN = 0x00000000, LENGTH = 512K
  RAM   : ORIGIN = 0x20000000, LENGTH = 64K
}
