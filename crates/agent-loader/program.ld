/* One small segment: the program travels to every new host. */
/* GNU ld, which links for ARM, would otherwise discard all code as unused. */
ENTRY(_start)
PHDRS { all PT_LOAD FILEHDR PHDRS FLAGS(5); stack PT_GNU_STACK FLAGS(6); }
SECTIONS {
  . = 0x200000 + SIZEOF_HEADERS;
  .text : { *(.text .text.*) *(.rodata .rodata.*) *(.got .got.*) } :all
  /DISCARD/ : { *(.eh_frame .comment .note.* .gnu.*) }
}
