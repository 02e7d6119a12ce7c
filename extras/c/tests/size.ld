MEMORY { FLASH (rx): ORIGIN = 0, LENGTH = 1M  RAM (rwx): ORIGIN = 0x20000000, LENGTH = 256K }
RADIO = 0x40000000;
ENTRY(main)
SECTIONS {
  .text : { *(.text*) *(.rodata*) } > FLASH
  .ARM.exidx : { *(.ARM.exidx*) } > FLASH
  .data : { *(.data*) } > RAM AT > FLASH
  .bss : { *(.bss*) *(COMMON) } > RAM
  /DISCARD/ : { *(.comment*) *(.ARM.attributes) }
}
