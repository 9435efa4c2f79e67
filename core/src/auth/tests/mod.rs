mod permit;
mod table;
